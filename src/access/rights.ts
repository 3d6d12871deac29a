/**
 * All that a subject may do, as a value that can be shown to the subject.
 * @module
 */
import { coversStream } from "../model/stream-pattern.ts";
import { isClusterOperation, type Operation, operations } from "./operations.ts";

/** The stream patterns of each allowed operation. A cluster operation has only the empty pattern. */
export type Rights = ReadonlyMap<Operation, readonly string[]>;

/** Collects rights. Patterns that a wider one covers are left out, and so are operations without a pattern. */
export function rightsFrom(patternsOf: (operation: Operation) => readonly string[]): Rights {
  const rights = new Map<Operation, readonly string[]>();
  for (const operation of operations) {
    const all = new Set(patternsOf(operation));
    if (all.size > 0) rights.set(operation, [...all].filter((pattern) => !hasWider(all, pattern)).sort());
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
    return [...covered(ones, new Set(others)), ...covered(others, new Set(ones))];
  });
}

function covered(patterns: readonly string[], by: ReadonlySet<string>): readonly string[] {
  return patterns.filter((pattern) => by.has(pattern) || hasWider(by, pattern));
}

/** Looks up each prefix, because comparing all pairs of a policy's 5,000 patterns would stall the node. */
function hasWider(patterns: ReadonlySet<string>, pattern: string): boolean {
  const prefixMaxLength = pattern.endsWith("*") ? pattern.length - 2 : pattern.length;
  for (let length = 0; length <= prefixMaxLength; length++) {
    const wider = `${pattern.slice(0, length)}*`;
    if (patterns.has(wider) && coversStream(wider, pattern)) return true;
  }
  return false;
}
