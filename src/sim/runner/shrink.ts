/**
 * Makes a failing run shorter, as long as it fails in the same way.
 * @module
 */

/** A run and its result. */
export interface ScriptedRun<Script> {
  readonly script: Script;
  readonly failure: Error | undefined;
}

/** Maximum number of runs spent on shrinking one failure. */
const runsMax = 400;

/**
 * Returns the shortest run found that fails in the same way.
 * @param run Runs a script with the seed of the failed run.
 * @param shorterThan Returns slightly shorter variants of a script. The variants that omit the most come first.
 */
export async function shrink<Script, Run extends ScriptedRun<Script>>(
  failed: Run,
  run: (script: Script) => Promise<Run>,
  shorterThan: (script: Script) => Iterable<Script>,
): Promise<Run> {
  const kind = kindOf(failed.failure);
  let [best, runs] = [failed, 0];
  for (let found = true; found && runs < runsMax;) {
    found = false;
    for (const script of shorterThan(best.script)) {
      runs += 1;
      if (runs > runsMax) return best;
      const report = await run(script);
      if (kindOf(report.failure) !== kind) continue;
      best = report;
      found = true;
      break;
    }
  }
  return best;
}

/**
 * Yields copies of the list, each with one block of adjacent items removed: first the whole list, then each half, each
 * quarter and so on. Blocks of the same size are removed from last to first.
 */
export function* withoutParts<Item>(list: readonly Item[]): Generator<Item[]> {
  for (let part = list.length; part >= 1; part = part > 1 ? Math.ceil(part / 2) : 0) {
    for (let from = list.length - part; from > -part; from -= part) {
      yield list.toSpliced(Math.max(from, 0), part + Math.min(from, 0));
    }
  }
}

/** Identifies a failure by the first line of its message, without numbers and random names. */
export function kindOf(failure: Error | undefined): string | undefined {
  return failure?.message
    .split("\n")[0]
    ?.replace(/\b[0-9a-f]{16,}\b/g, "#")
    .replace(/\d[\d ]*/g, "#");
}
