/**
 * The most answers that three nodes carry at once, and their behaviour when twice as many arrive.
 * @module
 */
import { Metrics } from "../../test/support/metrics.ts";
import { measureAtRate, percentiles } from "../cluster/load.ts";
import type { Rounds } from "../peers/compare.ts";
import { StatusError } from "../peers/http1-load.ts";
import { Answers, answerRecords, finishing, recordsPerS } from "./load.ts";
import { delayRows, type Figure, figuresOf, type Row, type Running, sum, withAnswers } from "./steady.ts";

const delayMaxMs = 250;
/** Slow creations lower the rate of records, and so hide a delay. */
const deliveredMinShare = 0.9;
const coarse = { from: 100, factor: 1.5 };
const fineFactor = 1.12;
const countMin = 20;

export async function measureCapacity(running: Running, { rounds, seconds }: Rounds): Promise<Figure[]> {
  const from = await search(running, coarse, seconds);
  const counts: number[] = [];
  while (counts.length < rounds) counts.push(await search(running, { from, factor: fineFactor }, seconds));
  const work = `most answers at once with a 99th percentile below ${delayMaxMs} ms`;
  return figuresOf(
    "three nodes",
    counts.map((count) => [work, "", count]),
  );
}

/** Raises the number of answers until a step fails twice, and returns the last number that passed. */
async function search(running: Running, { from, factor }: typeof coarse, seconds: number): Promise<number> {
  let passed = 0;
  await withAnswers(running, { count: from, rampMs: 1_500 * seconds }, async (answers) => {
    const carries = async (count: number) => {
      const { delaysMs, rejections } = await answers.sample(1_000 * seconds);
      const isDelivered = delaysMs.length >= deliveredMinShare * count * recordsPerS * seconds;
      const { p99Ms } = percentiles(delaysMs);
      console.error(
        `  ${count} answers: ${delaysMs.length} records, p99 ${p99Ms.toFixed(0)} ms, ${rejections.length} rejected`,
      );
      return isDelivered && rejections.length === 0 && p99Ms < delayMaxMs;
    };
    for (let count = from; (await carries(count)) || (await carries(count));) {
      passed = count;
      count = Math.ceil(count * factor);
      await answers.growTo(count, 500 * seconds);
    }
  }).catch(tolerateBusy);
  if (passed > 0) return passed;
  if (from < countMin) throw new Error(`The nodes cannot carry even ${from} answers. Run this on an idle machine`);
  return await search(running, { from: Math.floor(from / coarse.factor), factor }, seconds);
}

/** Answers arrive at a fixed rate, however the earlier ones fare. A rejected one doesn't return. */
export async function measureOverload(running: Running, { rounds, seconds }: Rounds): Promise<Figure[]> {
  const from = await search(running, coarse, seconds);
  const capacity = await search(running, { from, factor: fineFactor }, seconds);
  const arrivalsPerS = (2 * capacity * recordsPerS) / answerRecords;
  const rows: Row[] = [];
  for (let round = 0; round < rounds; round++) {
    const electionsBefore = await reelections(running);
    const answers = new Answers(running.protocol);
    const arrive = () => finishing(answers.runOne()).catch(tolerateBusy);
    await measureAtRate(arrivalsPerS, arrive, { warmMs: 0, measuredMs: 5_000 * seconds });
    const { creationsMs, finished, rejections } = answers.samples;
    const withTime = rejections.filter(({ retryAfterMs }) => retryAfterMs !== undefined);
    rows.push(
      ["begun answers that finish", "%", (100 * finished) / creationsMs.length],
      ...delayRows(answers.samples),
      ["new answers rejected", "%", (100 * rejections.length) / (rejections.length + creationsMs.length)],
      ["rejection, 99th percentile", "ms", percentiles(rejections.map(({ tookMs }) => tookMs)).p99Ms],
      ["rejections with Retry-After", "%", (100 * withTime.length) / rejections.length],
      ["elections after a lost leader", "", (await reelections(running)) - electionsBefore],
    );
  }
  return figuresOf("twice that capacity", rows);
}

/** Beyond its capacity, a server may fail a request. A wrong or missing record still fails the run. */
function tolerateBusy(error: unknown): void {
  if (!(error instanceof StatusError && error.isBusy)) throw error;
}

async function reelections({ nodes }: Running): Promise<number> {
  const all = await Promise.all(nodes.map(({ base }) => Metrics.of(new URL(base).origin)));
  return sum(all.map((metrics) => metrics.get("tailrace_reelections_total")));
}
