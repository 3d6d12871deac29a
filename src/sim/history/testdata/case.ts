/**
 * A small history, and which rules it breaks.
 * @module
 */
import type { LogBatch, Operation } from "../history.ts";
import type { Rule } from "../violations.ts";

/** A history of one stream. */
export interface Case {
  readonly name: string;
  readonly log: readonly LogBatch[];
  readonly history: readonly Operation[];
  /** The violated rules, in the order in which the checker reports them. */
  readonly finds: readonly Rule[];
  /** Only a digest is wrong, which the sequential log can't detect. */
  readonly onlyDigest?: true;
  /** The history is invalid, but only the final log shows that. */
  readonly isExplainedWithoutLog?: true;
}
