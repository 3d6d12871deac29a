/**
 * Compares the web's work on single nodes: tailrace, by REST and by Durable Streams, with two other servers of that
 * protocol.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { chosen } from "../chosen.ts";
import { alternate, type Rounds } from "./compare.ts";
import type { FoundPrograms } from "./programs.ts";
import type { Measurement } from "./report.ts";
import { type WebLoad, webLoads } from "./web-loads.ts";
import { startDurableStreams, startElectric, startRest, startUrsula, type WebServer } from "./web-servers.ts";

export interface WebOptions extends Rounds {
  /** Undefined for all. */
  readonly loads: readonly string[] | undefined;
  readonly servers: readonly string[] | undefined;
}

interface Contender {
  readonly name: string;
  readonly isOurs: boolean;
  start(folder: string): Promise<WebServer>;
}

/** Returns a measurement for each figure and each front of tailrace. */
export async function compareWeb(folder: string, programs: FoundPrograms, options: WebOptions): Promise<Measurement[]> {
  const { electric, ursula } = programs;
  const all: Record<string, Contender | undefined> = {
    rest: { name: "REST", isOurs: true, start: startRest },
    "durable-streams": { name: "Durable Streams", isOurs: true, start: startDurableStreams },
    electric: electric && { name: electric.name, isOurs: false, start: (own) => startElectric(electric, own) },
    ursula: ursula && { name: ursula.name, isOurs: false, start: (own) => startUrsula(ursula, own) },
  };
  const contenders = chosen("servers", all, options.servers).filter((contender) => contender !== undefined);
  if (!contenders.some(({ isOurs }) => isOurs)) throw new Error("--servers must include rest or durable-streams");
  const measurements: Measurement[] = [];
  for (const load of chosen("loads", webLoads, options.loads)) {
    console.error(`measuring: ${load.figures[0]?.work}`);
    const results = await runRounds(load, contenders, folder, options);
    for (const [at, { work, unit }] of load.figures.entries()) {
      const sides = results.map(({ subject, results }) => ({
        ...subject,
        figures: results.map((result) => result[at] ?? Number.NaN),
      }));
      const others = sides.filter(({ isOurs }) => !isOurs);
      for (const { name, figures } of sides.filter(({ isOurs }) => isOurs)) {
        measurements.push({ work: `${work}, by ${name}`, unit, sides: [{ name: "tailrace", figures }, ...others] });
      }
    }
  }
  return measurements;
}

async function runRounds(load: WebLoad, contenders: readonly Contender[], folder: string, rounds: Rounds) {
  const running: WebServer[] = [];
  const start = async (contender: Contender) => {
    const server = await contender.start(fs.mkdtempSync(path.join(folder, "server-")));
    running.push(server);
    return await load.prepare(server);
  };
  const stopAll = () => Promise.all(running.splice(0).map(({ process }) => process.end("SIGKILL")));
  const subjects = [];
  try {
    for (const contender of contenders) {
      const { name, isOurs } = contender;
      if (load.needsNewProcess) {
        subjects.push({
          name,
          isOurs,
          run: async (seconds: number) => (await start(contender))(seconds).finally(stopAll),
        });
      } else {
        const run = await start(contender);
        await run(rounds.seconds);
        subjects.push({ name, isOurs, run });
      }
    }
    return await alternate(subjects, rounds);
  } finally {
    await stopAll();
  }
}
