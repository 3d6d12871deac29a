import type { Operation } from "./operations.ts";

/** Allows the matching subjects to perform the operations on every stream that matches one of the patterns. */
export interface Rule {
  /** A subject pattern, or `role:NAME`. */
  readonly subject: string;
  /** Operations on streams, or operations on the cluster; never both. */
  readonly allow: readonly Operation[];
  /** Patterns of stream names, which may have variables; empty for operations on the cluster. */
  readonly streams: readonly string[];
  /** The rule applies only to JWTs that have a scope. */
  readonly requireScope?: true | undefined;
  /** Consent that the rule's variables may select streams that those of another pattern give to other users. */
  readonly allowOverlap?: true | undefined;
}

/** The options of a rule. Each is true or absent. */
export const ruleOptions = ["requireScope", "allowOverlap"] as const;
export type RuleOptions = Pick<Rule, (typeof ruleOptions)[number]>;
