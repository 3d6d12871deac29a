/**
 * Parameters in the query of a REST call.
 * @module
 */
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { invalidField } from "../../base/errors.ts";
import { parseWrittenTime } from "../../base/written-time.ts";
import type { AppendOptions } from "../../stream/types.ts";
import { AppendRequestSchema, Consistency, type PositionSchema, Routing } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { conditionsOf } from "../handlers/requests.ts";
import type { ValueForm } from "./record-json.ts";
import { bigintOf, numberOf } from "./request.ts";

/** Query parameters for the conditions of an append. */
export const conditionNames = [
  "producer_id",
  "producer_epoch",
  "producer_sequence",
  "fence",
  "expected_offset",
] as const;

/** The conditions of an append: the same fields as in an AppendRequest. */
export function conditionsIn(query: Map<string, string>): AppendOptions {
  const id = query.get("producer_id");
  const sequence = bigintOf(query, "producer_sequence");
  const epoch = numberOf(query, "producer_epoch");
  if (id === undefined && (sequence !== undefined || epoch !== undefined)) {
    throw invalidField(
      "producer_id",
      "it is missing",
      "Add the id of the producer, or leave out its epoch and sequence",
    );
  }
  if (id !== undefined && sequence === undefined) {
    throw invalidField("producer_sequence", "it is missing", "Number the batches of the producer: 0, 1, 2 and so on");
  }
  const fence = query.get("fence");
  const producer =
    id === undefined ? {} : { producer: { id: producerId(id), epoch: epoch ?? 0, sequence: sequence ?? 0n } };
  const request = create(AppendRequestSchema, {
    ...producer,
    ...(fence === undefined ? {} : { fence: new TextEncoder().encode(fence) }),
    ...optional("expectedOffset", bigintOf(query, "expected_offset")),
  });
  return conditionsOf(request);
}

/** Parses 16 bytes in hexadecimal, with or without dashes, such as a UUID. */
function producerId(text: string): Uint8Array {
  const digits = text.replaceAll("-", "");
  if (!/^[0-9a-fA-F]{32}$/.test(digits)) {
    throw invalidField("producer_id", "it is not 16 bytes in hexadecimal", "Use 32 hexadecimal digits, or a UUID");
  }
  return Uint8Array.from({ length: 16 }, (_, at) => Number.parseInt(digits.slice(2 * at, 2 * at + 2), 16));
}

/** Where a read begins. */
export function startOf(from: string): MessageInitShape<typeof PositionSchema> {
  if (from === "earliest" || from === "latest") return { at: { case: from, value: true } };
  if (/^\d+$/.test(from)) return { at: { case: "offset", value: BigInt(from) } };
  if (/^-\d+$/.test(from)) return { at: { case: "beforeEnd", value: BigInt(from.slice(1)) } };
  // An unescaped + of a time zone offset arrives as a space.
  const time = parseWrittenTime(from.replace(/(\d[T ]\d\d:\d\d\S*) (\d\d(?::?\d\d)?)$/i, "$1+$2"));
  const shown = JSON.stringify(from.slice(0, 40));
  if (time === undefined) {
    const todo =
      "Use an offset, earliest, latest, -N for N records before the end, or a time such as 2026-01-31T12:00:00Z";
    throw invalidField("from", `${shown} is not a position in a stream`, todo);
  }
  if (time.fault !== undefined) {
    throw invalidField("from", `${shown} ${time.fault}`, "Use a time such as 2026-01-31T12:00:00Z");
  }
  if (!time.hasZone) {
    throw invalidField("from", `${shown} has no time zone`, "Add Z for UTC, or an offset such as +02:00");
  }
  return { at: { case: "appendTime", value: fromMicros(time.micros) } };
}

/** An object with the field `name`, or an empty object if `value` is undefined. */
export function optional<Name extends string>(name: Name, value: bigint | undefined): { [key in Name]?: bigint } {
  const fields: { [key in Name]?: bigint } = {};
  if (value !== undefined) fields[name] = value;
  return fields;
}

/** Query parameters for the consistency of a read. */
export const freshnessNames = ["consistency", "at_least_offset"] as const;

export function consistencyOf(query: Map<string, string>): Consistency {
  return oneOf(query, "consistency", { local: Consistency.UNSPECIFIED, linearizable: Consistency.LINEARIZABLE });
}

/** How an append is routed if another node leads the stream. */
export function routingOf(query: Map<string, string>): Routing {
  return oneOf(query, "routing", { pass_on: Routing.UNSPECIFIED, refuse: Routing.REFUSE });
}

export function valueFormOf(query: Map<string, string>): ValueForm {
  return oneOf(query, "values", { text: "text", json: "json", base64: "base64" });
}

/** Whether the query asks for Server-Sent Events. */
export function isFollowing(query: Map<string, string>): boolean {
  return oneOf(query, "follow", { false: false, true: true });
}

/** Looks up the parameter's value in `words`. If the parameter is absent, the first entry of `words` is the default. */
export function oneOf<const T>(query: Map<string, string>, name: string, words: Readonly<Record<string, T>>): T {
  const [first, ...rest] = Object.keys(words);
  const word = query.get(name) ?? first ?? "";
  const meaning = Object.hasOwn(words, word) ? words[word] : undefined;
  if (meaning !== undefined) return meaning;
  const todo = `Use ${[first, ...rest].join(" or ")}`;
  throw invalidField(name, `${JSON.stringify(word.slice(0, 40))} is not a known value`, todo);
}
