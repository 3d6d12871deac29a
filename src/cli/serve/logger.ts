import { type Logger, pino } from "pino";
import type { LineOutput } from "../../host/line-output.ts";
import type { RecentLines } from "../../host/recent-lines.ts";
import { usesColor } from "../terminal.ts";

/**
 * Logs to an output: for people when a terminal watches, as JSON, a line each, elsewhere. A line that nobody reads is lost,
 * and counted there; the node goes on.
 * @param recent Gets each line as JSON.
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

/** Shows lines of a log that was written as JSON: for people on a terminal, as they are elsewhere. */
export async function createLinePrinter(): Promise<(line: string) => string> {
  if (!process.stdout.isTTY) return (line) => line;
  const { prettyFactory } = await import("pino-pretty");
  const show = prettyFactory({ ...forPeople, colorize: usesColor() });
  return (line) => show(line).trimEnd();
}

const forPeople = { include: "level,time,err", translateTime: "SYS:HH:MM:ss.l" };
