import type { Measurement, Unit } from "./report.ts";

/** One of the systems that do the same work. */
export interface Subject {
  readonly name: string;
  /** Runs the workload for this many seconds, and returns the result. */
  run(seconds: number): Promise<number>;
}

/** How often each subject runs, and for how long each time. */
export interface Rounds {
  readonly rounds: number;
  readonly seconds: number;
}

/** Measures the same work on each subject. */
export async function compare(
  { work, unit }: { work: string; unit: Unit },
  subjects: readonly Subject[],
  rounds: Rounds,
): Promise<Measurement> {
  console.error(`measuring: ${work}`);
  const sides = await alternate(subjects, rounds);
  return { work, unit, sides: sides.map(({ subject, results }) => ({ name: subject.name, figures: results })) };
}

/** Alternates between the subjects, so that changes in the machine's speed affect all of them alike. */
export async function alternate<S, Result>(
  subjects: readonly (S & { run(seconds: number): Promise<Result> })[],
  { rounds, seconds }: Rounds,
): Promise<{ subject: S; results: Result[] }[]> {
  const sides = subjects.map((subject) => ({ subject, results: [] as Result[] }));
  for (let round = 0; round < rounds; round++) {
    // Each round starts with a different subject: a subject may be slowed down by the previous subject's pending disk
    // writes.
    const first = round % sides.length;
    for (const { subject, results } of [...sides.slice(first), ...sides.slice(0, first)]) {
      results.push(await subject.run(seconds));
    }
  }
  return sides;
}
