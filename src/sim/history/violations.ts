/**
 * Violations that a checker reports.
 * @module
 */
import type { Operation } from "./history.ts";

/** The violated rule: a numbered invariant from docs/internals/replication.md, or a named rule. */
export type Rule =
  /** Acknowledged records are durable, and no other records get their offsets. */
  | "invariant 6"
  /** Reads return committed batches, and later reads return them again. */
  | "invariant 7"
  /** Linearizable reads, and rejections that report the stream's state, reflect all operations that ended earlier. */
  | "invariant 8"
  /** A producer's batches are accepted once each, in order. */
  | "invariant 9"
  /** A batch follows all operations that ended before its append began. */
  | "real time"
  /** Failed appends were not written, and each batch in the log was appended by a client. */
  | "outcome"
  /** An append is accepted if its conditions hold, and rejected otherwise. */
  | "condition"
  /** The final log is internally consistent. */
  | "log";

export interface Violation {
  readonly rule: Rule;
  /** The message, which names the client, the operation and the time. */
  readonly sentence: string;
}

/** Records a violation. */
export type Report = (rule: Rule, sentence: string) => void;

/** Describes an operation so that it can be found in the trace. */
export function nameOf(operation: Operation): string {
  const { stream, client, invoked, outcome } = operation;
  const times = `t=${invoked.ms}..${outcome.returned?.ms ?? ""}`;
  return `${what(operation)} stream ${stream} by client ${client} (${times})`;
}

function what(operation: Operation): string {
  switch (operation.kind) {
    case "append": {
      const { value, producer } = operation;
      const of = producer ? ` of producer ${producer.id} (${producer.epoch}/${producer.sequence})` : "";
      return `append "${value}"${of} to`;
    }
    case "fence":
      return `fence "${operation.token}" of`;
    case "read": {
      const { consistency, from } = operation;
      const kind = consistency.kind === "atLeast" ? `at-least-${consistency.offset}` : consistency.kind;
      return `${kind} read from ${from} of`;
    }
  }
}
