/**
 * CPU time, delays and memory at a fixed number of answers.
 * @module
 */
import { percentiles } from "../cluster/load.ts";
import { cpuS, residentBytes } from "../cluster/usage.ts";
import type { Rounds } from "../peers/compare.ts";
import { median, type Unit } from "../peers/report.ts";
import type { DurableServer } from "../peers/web-servers.ts";
import { Answers, type Protocol, type Samples } from "./load.ts";

export interface Running {
  readonly nodes: readonly Pick<DurableServer, "base" | "process">[];
  readonly protocol: Protocol;
}

/** One figure of one round. */
export interface Figure {
  readonly work: string;
  readonly unit: Unit;
  readonly value: number;
}

export type Row = readonly [work: string, unit: Unit, value: number];

interface Shape {
  readonly count: number;
  readonly records?: number;
}

export function measureSteady(setup: string, count: number) {
  return async (running: Running, rounds: Rounds): Promise<Figure[]> => {
    const rows = await inRounds(running, { count }, rounds, (samples, usedS) => [
      ["CPU for each record", "µs", (1e6 * usedS) / samples.delaysMs.length],
      ["records delivered", "/s", samples.delaysMs.length / (2 * rounds.seconds)],
      ...delayRows(samples),
      ["creation, median", "ms", median(samples.creationsMs)],
      ["memory", "MB", sum(running.nodes.map(({ process }) => residentBytes(process.pid))) / 1e6],
    ]);
    return figuresOf(`${setup}, ${count} answers`, rows);
  };
}

export async function measureLives(running: Running, rounds: Rounds): Promise<Figure[]> {
  const rows = await inRounds(running, { count: 32, records: 1 }, rounds, (samples, usedS) => [
    ["CPU for a stream's life", "µs", (1e6 * usedS) / samples.finished],
    ["creation, median", "ms", median(samples.creationsMs)],
    ["first record at the reader, median", "ms", median(samples.firstRecordsMs)],
  ]);
  return figuresOf("three nodes, 32 short lives", rows);
}

function inRounds(
  running: Running,
  shape: Shape,
  { rounds, seconds }: Rounds,
  rowsOf: (samples: Samples, usedS: number) => Row[],
): Promise<Row[]> {
  const usedS = () => sum(running.nodes.map(({ process }) => cpuS(process.pid)));
  return withAnswers(running, { ...shape, rampMs: 1_000 * seconds }, async (answers) => {
    // The ramp creates streams faster than the load does, which may leave a backlog.
    await answers.sample(500 * seconds);
    const rows: Row[] = [];
    for (let round = 0; round < rounds; round++) {
      const beginS = usedS();
      const samples = await answers.sample(2_000 * seconds);
      rows.push(...rowsOf(samples, usedS() - beginS));
      // Rejections lighten the load, so the other figures must not appear without them.
      if (samples.rejections.length > 0) rows.push(["rejected in a round", "", samples.rejections.length]);
    }
    return rows;
  });
}

export async function withAnswers<T>(
  { protocol }: Running,
  { count, records, rampMs }: Shape & { readonly rampMs: number },
  use: (answers: Answers) => Promise<T>,
): Promise<T> {
  const answers = new Answers(protocol, records);
  try {
    await answers.growTo(count, rampMs);
    return await use(answers);
  } finally {
    await answers.stop();
  }
}

export function delayRows({ delaysMs }: Samples): Row[] {
  const { p50Ms, p99Ms } = percentiles(delaysMs);
  return [
    ["delay, median", "ms", p50Ms],
    ["delay, 99th percentile", "ms", p99Ms],
  ];
}

/** Omits the rows that had no samples. */
export function figuresOf(load: string, rows: readonly Row[]): Figure[] {
  return rows.flatMap(([work, unit, value]) =>
    Number.isFinite(value) ? [{ work: `${load}: ${work}`, unit, value }] : [],
  );
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
