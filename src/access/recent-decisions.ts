import { RecentValues } from "../base/recent-values.ts";

/** Size of the cache. There is one decision for each subject, operation and stream in use. */
export const decisionsMax = 20_000;
/** Decisions with a longer key, in characters, are not cached. */
export const decisionKeyMaxLength = 1000;

/** A cache of access decisions. */
export class RecentDecisions extends RecentValues<boolean> {
  constructor() {
    super(decisionsMax);
  }

  add(key: string, allowed: boolean): void {
    if (key.length <= decisionKeyMaxLength) this.set(key, allowed);
  }
}
