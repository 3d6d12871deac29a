/**
 * All that a subject may do, as a value that can be shown to the subject.
 * @module
 */
import { PatternSet } from "../model/stream-pattern.ts";
import { isClusterOperation, type Operation, operations } from "./operations.ts";

/** The stream patterns of each allowed operation. A cluster operation has only the empty pattern. */
export type Rights = ReadonlyMap<Operation, readonly string[]>;

/** Collects rights. Patterns that a wider one covers are left out, and so are operations without a pattern. */
export function rightsFrom(patternsOf: (operation: Operation) => readonly string[]): Rights {
  const rights = new Map<Operation, readonly string[]>();
  for (const operation of operations) {
    const all = new Set(patternsOf(operation));
    if (all.size > 0) rights.set(operation, widest(all).sort());
  }
  return rights;
}

export const allRights: Rights = /* @__PURE__ */ rightsFrom((operation) =>
  isClusterOperation(operation) ? [""] : ["*", "_*"],
);

/** The rights that both have. Two patterns either have no name in common, or one of them covers the other. */
export function commonRights(one: Rights, other: Rights): Rights {
  return rightsFrom((operation) => {
    const [ones, others] = [one.get(operation) ?? [], other.get(operation) ?? []];
    return [...covered(ones, new PatternSet(others)), ...covered(others, new PatternSet(ones))];
  });
}

function covered(patterns: readonly string[], by: PatternSet): readonly string[] {
  return patterns.filter((pattern) => by.covering(pattern).length > 0);
}

function widest(patterns: ReadonlySet<string>): string[] {
  const all = new PatternSet(patterns);
  return [...patterns].filter((pattern) => all.covering(pattern).every((other) => other === pattern));
}
