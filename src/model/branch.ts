/**
 * A repair, a restore or a recovery may shorten a stream. Its history then *branches*: new records reuse the lost offsets.
 * The lost part may have changed the settings too, so the stream's retention is paused until an operator resumes it.
 * @module
 */

export interface Branch {
  /** Records from this offset on may have been lost. */
  readonly offset: number;
  readonly micros: number;
}

export const branchesMax = 4;
export const noBranches: readonly Branch[] = [];

export const resumeHint = 'Check the settings, which may have reverted, then run "tailrace streams resume-retention"';

/**
 * Adds the newest branch. Two branches merge into the lower offset and the later time, so a reader may reread too much,
 * but never too little.
 */
export function withBranch(branches: readonly Branch[], { offset, micros }: Branch): readonly Branch[] {
  const newest = { offset, micros: Math.max(micros, branchedMicros(branches) + 1) };
  const all = [...branches.filter((branch) => branch.offset !== offset), newest];
  const [first, second, ...later] = all;
  if (all.length <= branchesMax || !first || !second) return all;
  return [{ offset: Math.min(first.offset, second.offset), micros: second.micros }, ...later];
}

/** The time of the newest branch, or 0. It rises with each branch. */
export function branchedMicros(branches: readonly Branch[]): number {
  return branches.at(-1)?.micros ?? 0;
}
