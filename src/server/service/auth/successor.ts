/**
 * Chooses the token with which an open call continues. A node can't tell which of a user's tabs has sent a token, so a
 * token with another scope or other claims may prolong a call, but never widens, restricts or ends it.
 * @module
 */
import type { Caller } from "../../../access/caller.ts";
import { narrowedTo, purposeOf } from "../../../access/narrowing.ts";
import { type Operation, readingOperations } from "../../../access/operations.ts";
import type { Call } from "../call/call.ts";
import type { Permissions } from "./permissions.ts";

interface Permission {
  readonly operation: Operation;
  readonly stream: string | undefined;
}

/**
 * Undefined if no token renews the call. A token with the call's own purpose is returned even if it has lost a role
 * that the call needs, so that the call ends with that reason.
 * @param newer Valid tokens of the call's user, best first.
 */
export function successorOf(call: Call, newer: readonly Caller[], permissions: Permissions): Caller | undefined {
  const first = (call.firstCaller ?? call.caller)?.subject;
  if (first === undefined || newer.length === 0) return undefined;
  const own = newer.find(({ subject }) => purposeOf(subject) === purposeOf(first));
  if (own !== undefined) return own;
  // A watch needs no permission. Prolonged with its first scope, it would never show the streams of the client's new one.
  if (call.needs.length === 0) return undefined;
  const used = permissionsInUse(call, permissions);
  const permits = (caller: Caller) =>
    used.every(({ operation, stream }) => permissions.allows({ caller }, operation, stream));
  for (const other of newer) {
    // The first check only saves the work of narrowing.
    const subject = permits(other) ? narrowedTo(first, other.subject) : undefined;
    if (subject !== undefined && permits({ ...other, subject })) return { ...other, subject };
  }
  return undefined;
}

function permissionsInUse(call: Call, permissions: Permissions): readonly Permission[] {
  const { needs } = call;
  // A later request of a streaming append may close the stream.
  const closable = needs.filter(
    ({ operation, stream }) =>
      stream !== undefined && !readingOperations.includes(operation) && permissions.allows(call, "append", stream),
  );
  return [...needs, ...closable.map(({ stream }): Permission => ({ operation: "append", stream }))];
}
