/**
 * Generates concurrent calls, and measures their latency.
 * @module
 */

/** The result of a measurement. */
export interface Figures {
  readonly perS: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

const usual = { warmMs: 2_000, measuredMs: 8_000 };

/** Keeps `inFlight` calls open for some seconds. Counts those that end after the warm-up, and before the end. */
export async function measure(
  inFlight: number,
  call: (worker: number) => Promise<unknown>,
  { warmMs, measuredMs } = usual,
): Promise<Figures> {
  const times: number[] = [];
  const beginMs = performance.now() + warmMs;
  const endMs = beginMs + measuredMs;
  const work = async (_: unknown, worker: number) => {
    for (let sinceMs = performance.now(); sinceMs < endMs;) {
      await call(worker);
      const nowMs = performance.now();
      if (nowMs >= beginMs && nowMs < endMs) times.push(nowMs - sinceMs);
      sinceMs = nowMs;
    }
  };
  await Promise.all(Array.from({ length: inFlight }, work));
  return { perS: (1000 * times.length) / measuredMs, ...percentiles(times) };
}

/** Starts calls at a fixed rate, however long the earlier ones take. */
export async function measureAtRate(
  perS: number,
  call: () => Promise<unknown>,
  { warmMs, measuredMs } = usual,
): Promise<Figures> {
  const times: number[] = [];
  const calls: Promise<void>[] = [];
  const timed = async (sinceMs: number) => {
    await call();
    if (sinceMs - beginMs >= warmMs) times.push(performance.now() - sinceMs);
  };
  const beginMs = performance.now();
  const total = Math.ceil((perS * (warmMs + measuredMs)) / 1000);
  while (calls.length < total) {
    const nowMs = performance.now();
    const due = Math.min(total, Math.floor(((nowMs - beginMs) * perS) / 1000));
    while (calls.length < due) {
      const made = timed(nowMs);
      // `Promise.all` below reports the error.
      made.catch(() => {});
      calls.push(made);
    }
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  await Promise.all(calls);
  return { perS: (1000 * times.length) / measuredMs, ...percentiles(times) };
}

export function percentiles(times: readonly number[]): { p50Ms: number; p99Ms: number } {
  const sorted = [...times].sort((a, b) => a - b);
  const at = (part: number) => sorted[Math.min(sorted.length - 1, Math.floor(part * sorted.length))] ?? Number.NaN;
  return { p50Ms: at(0.5), p99Ms: at(0.99) };
}

/** Formats a rate with its latencies and, if `beside` is given, its ratio to the standalone rate. */
export function formatFigures(
  { perS, p50Ms, p99Ms }: Figures,
  unit: (perS: number) => string,
  beside?: Figures,
): string {
  const ratio = beside === undefined ? "" : `   ${(perS / beside.perS).toFixed(2)} of the standalone rate`;
  return `${unit(perS).padStart(16)}   p50 ${p50Ms.toFixed(1)} ms, p99 ${p99Ms.toFixed(1)} ms${ratio}`;
}
