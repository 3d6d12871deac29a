import { type Logger, pino } from "pino";
import type { LineOutput } from "../../host/line-output.ts";
import type { RecentLines } from "../../host/recent-lines.ts";
import { usesColor } from "../common/terminal.ts";

/**
 * Logs readable text to a terminal, and JSON lines otherwise. If the reader falls behind, `output` drops and counts
 * lines instead of blocking the node.
 * @param recent Receives each line as JSON.
 */
export async function createLogger(level: string, output: LineOutput, recent: RecentLines): Promise<Logger> {
  const print = await createLinePrinter();
  const timestamp = pino.stdTimeFunctions.isoTime;
  const write = (line: string) => {
    recent.add(line);
    output.write(`${print(line.trimEnd())}\n`);
  };
  return pino({ level, timestamp }, { write });
}

/** Returns a formatter for JSON log lines: it pretty-prints for a terminal, and otherwise returns them unchanged. */
export async function createLinePrinter(): Promise<(line: string) => string> {
  if (!process.stdout.isTTY) return (line) => line;
  const { prettyFactory } = await import("pino-pretty");
  const show = prettyFactory({ ...prettyOptions, colorize: usesColor() });
  return (line) => show(line).trimEnd();
}

const prettyOptions = { include: "level,time,err", translateTime: "SYS:HH:MM:ss.l" };
