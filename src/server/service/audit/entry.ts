/**
 * An audit entry: the caller, method, stream and outcome of a call. docs/reference/audit.md describes its fields.
 * @module
 */
import { withoutTokenSecrets } from "../../../model/token-secrets.ts";

/** The facts about a call. An entry may aggregate several similar calls. Unknown or absent values are empty strings. */
export interface AuditedFacts {
  /** The client's address. */
  readonly address: string;
  readonly subject: string;
  /** Roles in the credential. */
  readonly roles: readonly string[];
  /** Serial number of the caller's certificate, which a policy can block. */
  readonly serial: string;
  /** The name or id in the credentials of a caller that failed authentication. */
  readonly unverified: string;
  /** The RPC or REST route, as in the metrics. */
  readonly method: string;
  readonly operation: string;
  readonly stream: string;
  /** The access token or the policy that the call tried to change, or `close`. */
  readonly target: string;
  /** `ok`, or the error's reason. */
  readonly outcome: string;
  /** Why authentication failed, such as an expired token. Empty for other outcomes. */
  readonly why: string;
  /** The request id in the client's error. An aggregated entry has the id of its last call. */
  readonly requestId: string;
}

/** The number of calls in an entry, and when the first and the last one ended, in microseconds since 1970. */
export interface CountedCalls {
  readonly count: number;
  readonly firstMicros: number;
  readonly lastMicros: number;
}

export interface AuditEntry extends AuditedFacts, CountedCalls {}

/** Limits on the length of text and the number of roles, because both can come from tokens. */
const textMaxLength = 256;
const rolesMax = 16;

/** Redacts secrets, and truncates values that would make an entry too large. */
export function sanitized(facts: AuditedFacts): AuditedFacts {
  const { address, subject, roles, serial, unverified, method, operation, stream, target, outcome, why } = facts;
  return {
    address: short(address),
    subject: short(subject),
    roles: roles.slice(0, rolesMax).map(short),
    serial: short(serial),
    unverified: short(unverified),
    method: short(method),
    operation,
    stream: short(stream),
    target: short(target),
    outcome,
    why: short(why),
    requestId: facts.requestId,
  };
}

function short(text: string): string {
  const shown = withoutTokenSecrets(text);
  return shown.length <= textMaxLength ? shown : `${shown.slice(0, textMaxLength - 1)}…`;
}

/** The entry as it is written to the node's log and to the stream `_audit`. */
export function entryFields({ count, firstMicros, lastMicros, ...facts }: AuditEntry, node: string) {
  return { time: timeOf(lastMicros), since: timeOf(firstMicros), node, ...facts, count };
}

function timeOf(micros: number): string {
  return new Date(Math.floor(micros / 1000)).toISOString();
}

/** The entry as a log message. Names are quoted, so that a crafted name can't forge other parts of the message. */
export function entryMessage(entry: AuditEntry): string {
  const { address, subject, unverified, method, stream, target, outcome, why, count } = entry;
  if (outcome === othersOutcome && subject !== "")
    return `Audit: ${JSON.stringify(subject)} made ${count} more calls, too many to list`;
  if (outcome === othersOutcome) return `Audit: ${count} calls were denied or failed, too many to list`;
  const shown = unverified === "" ? "" : ` (unverified: ${JSON.stringify(unverified)})`;
  const who = subject === "" ? `An unknown caller at ${address}${shown}` : JSON.stringify(subject);
  const changed = stream === "" ? target : stream;
  const on = changed === "" ? "" : ` on ${JSON.stringify(changed)}`;
  const times = count === 1 ? "" : ` (${count} times)`;
  const because = why === "" ? "" : `, because ${why}`;
  return `Audit: ${who} called ${method}${on}: ${outcome}${because}${times}`;
}

/** The outcome of the overflow entry, which counts calls when there are too many different ones to list. */
export const othersOutcome = "others";
