/**
 * Parameters in the query of a REST call.
 * @module
 */

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { parseIsoTime } from "../../../base/iso-time.ts";
import { parseDurationMs } from "../../../base/units.ts";
import { invalidField } from "../../../model/errors.ts";
import { type DueTime, delayMaxMs } from "../../../model/record-fields.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import type { AppendOptions } from "../../../stream/types.ts";
import {
  AppendRequestSchema,
  Consistency,
  type PositionSchema,
  Routing,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { CloseReason } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { toPosition } from "../../../wire/position.ts";
import type { ValueForm } from "../../../wire/record-json.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import { conditionsOf } from "../../service/operations/requests.ts";
import type { WebRequest } from "../web-request.ts";

export type Query = Map<string, string>;

/** The query's parameters. Unknown ones are rejected: a read with a misspelled limit would return too much. */
export function queryOf(web: WebRequest, known: readonly string[], repeatable: readonly string[] = []): Query {
  const query: Query = new Map();
  if (!web.hasQuery) return query;
  for (const [name, value] of web.query) {
    if (!known.includes(name)) {
      const hint = known.length === 0 ? "Leave it out" : `Use ${known.join(", ")}`;
      throw invalidField(name.slice(0, 40), "there is no such parameter", hint);
    }
    if ((query.get(name) ?? value) !== value && !repeatable.includes(name)) {
      throw invalidField(name, "it is given twice, with different values", "Give it once");
    }
    query.set(name, value);
  }
  return query;
}

/** An integer parameter. */
export function bigintOf(query: Query, name: string): bigint | undefined {
  const text = query.get(name);
  if (text === undefined) return undefined;
  if (!/^\d{1,20}$/.test(text)) throw invalidField(name, `${quoted(text)} is not a whole number`, "Use digits only");
  return BigInt(text);
}

/** An integer parameter below 2^32. As in protobuf, the default is 0. */
export function numberOf(query: Query, name: string): number {
  const value = bigintOf(query, name) ?? 0n;
  if (value >= 2n ** 32n) throw invalidField(name, `${value} is too large`, "Use a number below 2^32");
  return Number(value);
}

/** The id that the stream must still have. */
export function idOf(query: Query): { streamId?: number } {
  const id = bigintOf(query, "stream_id");
  return id === undefined ? {} : { streamId: toPosition(id, "stream_id") };
}

/** The digest that a read checks at its start. */
export function digestOf(query: Query): Uint8Array | undefined {
  const text = query.get("previous_digest");
  if (text === undefined) return undefined;
  if (/^(?:[0-9a-f]{2})*$/i.test(text)) return Buffer.from(text, "hex");
  throw invalidField(
    "previous_digest",
    `${quoted(text)} is not hexadecimal`,
    "Use the header tailrace-digest of a read",
  );
}

/** Query parameters for the conditions of an append. */
const conditionNames = [
  "producer_id",
  "producer_epoch",
  "producer_sequence",
  "fence",
  "expected_offset",
  "writer_sequence",
  "close",
  "close_reason",
] as const;

/** Query parameters for the settings of a stream that an append creates. */
const creationNames = ["content_type", "expires_at", "idle_ttl", "writer_timeout"] as const;
/** All parameters of an append. */
export const appendNames = [
  "split",
  "key_field",
  "time_field",
  "delay",
  "due",
  "stream_id",
  "routing",
  ...conditionNames,
  ...creationNames,
] as const;

/** Undefined if the query has none of `creationNames`. */
export function creationSettingsIn(query: Query): Partial<StreamSettings> | undefined {
  if (query.size === 0) return undefined;
  const [contentType, expiresAt, idleTtl, writerTimeout] = creationNames.map((name) => query.get(name));
  if ((contentType ?? expiresAt ?? idleTtl ?? writerTimeout) === undefined) return undefined;
  return {
    // An unescaped +, as in application/ld+json, arrives as a space.
    ...(contentType === undefined ? {} : { contentType: contentType.replace(/^([^;]*\w) (?=\w)/, "$1+") }),
    ...(expiresAt === undefined ? {} : { expiresAt: Math.max(microsOf("expires_at", expiresAt, timeHint), 1) }),
    ...(idleTtl === undefined ? {} : { idleTtlS: secondsOf("idle_ttl", idleTtl) }),
    ...(writerTimeout === undefined ? {} : { writerTimeoutS: secondsOf("writer_timeout", writerTimeout) }),
  };
}

/** The due time of the appended records. A delay begins when the node reads the record. */
export function dueTimeIn(query: Query, nowMicros: () => number): DueTime | undefined {
  const [delay, due] = [query.get("delay"), query.get("due")];
  if (due !== undefined) {
    if (delay !== undefined) throw invalidField("delay", "the request also has due", "Give only one of them");
    const dueMs = microsOf("due", due, timeHint) / 1000;
    return () => dueMs;
  }
  if (delay === undefined) return undefined;
  const delayMs = /^\d{1,12}$/.test(delay) ? Number(delay) * 1000 : parseDurationMs(delay);
  if (delayMs !== undefined && delayMs <= delayMaxMs) return () => Math.floor(nowMicros() / 1000) + delayMs;
  const why = `${quoted(delay)} is not a duration of up to 100 years`;
  throw invalidField("delay", why, "Use seconds, or a time such as 500ms, 90s, 12h or 7d");
}

function secondsOf(name: string, text: string): number {
  if (text === "none") return 0;
  const ms = /^\d{1,12}$/.test(text) ? Number(text) * 1000 : parseDurationMs(text);
  if (ms !== undefined && ms % 1000 === 0) return ms / 1000;
  throw invalidField(
    name,
    `${quoted(text)} is not a duration in whole seconds`,
    "Use seconds, or a time such as 90s, 12h or 7d",
  );
}

/** The conditions of an append: the same fields as in an AppendRequest. */
export function conditionsIn(query: Query): AppendOptions {
  if (query.size === 0) return {};
  const [fence, writerSequence] = [query.get("fence"), query.get("writer_sequence")];
  // Decoding has replaced each invalid byte with this character, so different sequences would compare as equal.
  if (writerSequence?.includes("\uFFFD"))
    throw invalidField("writer_sequence", "it is not UTF-8", "Send text, such as a number padded with zeros");
  const request = create(AppendRequestSchema, {
    producer: producerIn(query),
    fence: fence === undefined ? undefined : new TextEncoder().encode(fence),
    expectedOffset: bigintOf(query, "expected_offset"),
    writerSequence: writerSequence === undefined ? undefined : new TextEncoder().encode(writerSequence),
    close: oneOf(query, "close", { false: false, true: true }),
    closeReason: query.has("close_reason")
      ? oneOf(query, "close_reason", {
          done: CloseReason.DONE,
          stopped: CloseReason.STOPPED,
          failed: CloseReason.FAILED,
        })
      : undefined,
  });
  return conditionsOf(request);
}

function producerIn(query: Query) {
  const id = query.get("producer_id");
  const sequence = bigintOf(query, "producer_sequence");
  const epoch = numberOf(query, "producer_epoch");
  if (id === undefined) {
    if (sequence === undefined && !query.has("producer_epoch")) return undefined;
    throw invalidField("producer_id", "it is missing", "Add producer_id, or omit producer_epoch and producer_sequence");
  }
  if (sequence === undefined) {
    throw invalidField("producer_sequence", "it is missing", "Number the producer's batches: 0, 1, 2 and so on");
  }
  return { id: producerId(id), epoch, sequence };
}

/** Parses 16 bytes in hexadecimal, with or without dashes, such as a UUID. */
function producerId(text: string): Uint8Array {
  const digits = text.replaceAll("-", "");
  if (!/^[0-9a-fA-F]{32}$/.test(digits)) {
    throw invalidField("producer_id", "it is not 16 bytes in hexadecimal", "Use 32 hexadecimal digits, or a UUID");
  }
  return new Uint8Array(Buffer.from(digits, "hex"));
}

/** Where a read begins. */
export function startOf(from = "earliest"): MessageInitShape<typeof PositionSchema> {
  if (from === "earliest" || from === "latest") return { at: { case: from, value: true } };
  if (/^\d+$/.test(from)) return { at: { case: "offset", value: BigInt(from) } };
  if (/^-\d+$/.test(from)) return { at: { case: "beforeEnd", value: BigInt(from.slice(1)) } };
  const hint =
    "Use an offset, earliest, latest, -N for N records before the end, or a time such as 2026-01-31T12:00:00Z";
  return { at: { case: "appendTime", value: fromMicros(microsOf("from", from, hint, "a position in a stream")) } };
}

const timeHint = "Use a time such as 2026-01-31T12:00:00Z";

/** Parses a time with a zone. `hint` and `expected` are for a text that is no time at all. */
function microsOf(name: string, text: string, hint: string, expected = "a time"): number {
  // An unescaped + of a time zone offset arrives as a space.
  const time = parseIsoTime(text.replace(/(\d[T ]\d\d:\d\d\S*) (\d\d(?::?\d\d)?)$/i, "$1+$2"));
  const shown = quoted(text);
  if (time === undefined) throw invalidField(name, `${shown} is not ${expected}`, hint);
  if (time.fault !== undefined) throw invalidField(name, `${shown} ${time.fault}`, timeHint);
  if (!time.hasZone)
    throw invalidField(name, `${shown} has no time zone`, "Add Z for UTC, or an offset such as +02:00");
  return time.micros;
}

export function consistencyOf(query: Query): Consistency {
  return oneOf(query, "consistency", { local: Consistency.UNSPECIFIED, linearizable: Consistency.LINEARIZABLE });
}

/** How an append is routed if another node leads the stream. */
export function routingOf(query: Query): Routing {
  return oneOf(query, "routing", { pass_on: Routing.UNSPECIFIED, refuse: Routing.REFUSE });
}

export function valueFormOf(query: Query): ValueForm {
  return oneOf(query, "values", { text: "text", json: "json", base64: "base64" });
}

/** Whether the query asks for Server-Sent Events. */
export function isFollowing(query: Query): boolean {
  return oneOf(query, "follow", { false: false, true: true });
}

/** Looks up the parameter's value in `words`. If the parameter is absent, the first entry of `words` is the default. */
export function oneOf<const T>(query: Query, name: string, words: Readonly<Record<string, T>>): T {
  const known = Object.keys(words);
  const word = query.get(name) ?? known[0] ?? "";
  const meaning = Object.hasOwn(words, word) ? words[word] : undefined;
  if (meaning !== undefined) return meaning;
  throw invalidField(name, `${quoted(word)} is not a known value`, `Use ${known.join(" or ")}`);
}

function quoted(value: string): string {
  return JSON.stringify(value.slice(0, 40));
}

/**
 * Parses the query of a request that changes a stream. Conditional headers are rejected, because ignoring them would
 * mislead the client.
 */
export function conditionalQuery(web: WebRequest, known: readonly string[]): Query {
  const header = ["if-match", "if-unmodified-since"].find((name) => (web.header(name) ?? "*") !== "*");
  if (header === undefined) return queryOf(web, known);
  throw invalidField(header, "streams have no entity tags or dates", "Use the parameter stream_id as the condition");
}
