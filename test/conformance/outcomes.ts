/**
 * Compares what a conformance program reports with the known exceptions.
 * @module
 */
import type { Exception } from "./exceptions.ts";

/** What a conformance program reports. */
export interface Outcomes {
  /** How many cases ran. */
  readonly cases: number;
  /** The failures, by case name. */
  readonly failures: ReadonlyMap<string, string>;
}

/** The verdict on a run. */
export interface Verdict {
  /** Counts, in one line. */
  readonly summary: string;
  /** Unexpected failures, and exceptions that are out of date. Empty if the run passed. */
  readonly faults: readonly string[];
}

export function judge({ cases, failures }: Outcomes, exceptions: readonly Exception[]): Verdict {
  const known = new Set(exceptions.flatMap(({ names }) => names));
  const unexpected = [...failures].filter(([name]) => !known.has(name));
  const faults = unexpected.map(([name, why]) => `${name}\n${why.trim().replace(/^\s*/gm, "    ")}`);
  for (const { names, isRace } of exceptions) {
    const passed = names.filter((name) => !failures.has(name));
    if (isRace && passed.length < names.length) continue;
    faults.push(...passed.map((name) => `Remove "${name}" from exceptions.ts: it passes, or there is no such case`));
  }
  if (cases === 0) faults.push("No case ran");
  const knownFailures = failures.size - unexpected.length;
  const summary = `${cases - failures.size} passed, ${unexpected.length} failed, known exceptions: ${knownFailures}`;
  return { summary, faults };
}
