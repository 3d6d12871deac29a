/**
 * Records as applications append them.
 * @module
 */
import { create, toBinary } from "@bufbuild/protobuf";
import { dueHeader } from "../../model/records.ts";
import { RecordsWriter } from "../../model/records-writer.ts";
import { RecordSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { timestampOf } from "../common/arguments.ts";
import type { Codec } from "../common/codec.ts";

export type HeadersByName = Readonly<Record<string, string | Uint8Array>>;

interface NewHeader {
  readonly name: string;
  readonly value: string | Uint8Array;
}

/** The fields of a record other than its value. */
export interface RecordFields {
  /** Records with the same key belong together. A string is encoded as UTF-8. */
  readonly key?: string | Uint8Array | undefined;
  /** Values by name, or a list as a read returns it, in which a name may repeat. Strings are encoded as UTF-8. */
  readonly headers?: HeadersByName | readonly NewHeader[] | undefined;
  /** Event time, chosen by the writer. */
  readonly time?: Date | undefined;
  /** Groups and subscriptions get the record at this time. It is stored as the header `tailrace-due`. */
  readonly due?: Date | undefined;
  /** Sets `due` to this many milliseconds from now, by this machine's clock. */
  readonly delayMs?: number | undefined;
}

/** A record to append. */
export interface NewRecord<In> extends RecordFields {
  readonly value: In;
}

/** Upper bound for the protobuf tags and lengths of a record. */
const framingBytes = 12;

const encoder = new TextEncoder();

/**
 * Serializes the records as a `tailrace.v1.Records` that shares no memory with them. The result is a promise only if
 * the codec is asynchronous, because awaiting each value would dominate the cost.
 */
export function payloadOf<In>(
  records: readonly NewRecord<In>[],
  codec: Codec<In, unknown>,
): Uint8Array | Promise<Uint8Array> {
  const values: Uint8Array[] = [];
  const finish = async (all: readonly NewRecord<In>[], next: Uint8Array | Promise<Uint8Array>) => {
    values.push(checked(await next));
    for (const { value } of all.slice(values.length)) values.push(checked(await codec.encode(value)));
    return serialized(all, values);
  };
  for (const { value } of records) {
    const encoded = codec.encode(value);
    // Copy `records`, because the caller may reuse it while the codec is working.
    if (!(encoded instanceof Uint8Array)) return finish([...records], encoded);
    values.push(encoded);
  }
  return serialized(records, values);
}

function serialized(records: readonly RecordFields[], values: readonly Uint8Array[]): Uint8Array {
  const fields = records.map(fieldsOf);
  let capacity = 0;
  for (let i = 0; i < values.length; i++)
    capacity += framingBytes + (values[i]?.length ?? 0) + (fields[i]?.length ?? 0);
  const writer = new RecordsWriter(capacity);
  let i = 0;
  for (const value of values) writer.add(value, 0, value.length, fields[i++]);
  return writer.view;
}

function checked(value: Uint8Array): Uint8Array {
  if (isBytes(value)) return value;
  throw new TypeError("Cannot append: the value is not a Uint8Array. Give the stream a codec, such as json()");
}

/** The serialized fields other than the value; undefined if there are none. */
function fieldsOf(fields: RecordFields): Uint8Array | undefined {
  const { key, time } = fields;
  const headers = headersOf(fields);
  if (key === undefined && headers === undefined && time === undefined) return undefined;
  if (headers?.some(({ name }) => !name)) throw new TypeError("Cannot append: a header has no name");
  const message = create(RecordSchema, {
    headers: (headers ?? []).map(({ name, value }) => ({ name, value: bytesOf(value, `header "${name}"`) })),
    ...(key === undefined ? {} : { key: bytesOf(key, "key") }),
    ...(time === undefined ? {} : { time: timestampOf(time, "time") }),
  });
  return toBinary(RecordSchema, message);
}

/** The headers of a record, with its due time. */
export function headersOf({ headers, due, delayMs }: RecordFields): readonly NewHeader[] | undefined {
  const list: readonly NewHeader[] | undefined = Array.isArray(headers)
    ? headers
    : headers && Object.entries(headers).map(([name, value]) => ({ name, value }));
  if (due === undefined && delayMs === undefined) return list;
  if (due !== undefined && delayMs !== undefined) throw new TypeError("Cannot append: give due or delayMs, not both");
  if (delayMs !== undefined && !(Number.isFinite(delayMs) && delayMs >= 0)) {
    throw new RangeError(`delayMs is ${delayMs}: it must be a number, 0 or more`);
  }
  const time = due ?? new Date(Date.now() + Math.ceil(delayMs ?? 0));
  if (!Number.isFinite(time.getTime?.())) throw new RangeError(`due is ${time}: it must be a valid Date`);
  return [...(list ?? []).filter(({ name }) => name !== dueHeader), { name: dueHeader, value: time.toISOString() }];
}

export function bytesOf(text: string | Uint8Array, name: string): Uint8Array {
  if (typeof text === "string") return encoder.encode(text);
  if (isBytes(text)) return text;
  throw new TypeError(`Cannot append: the ${name} is neither text nor a Uint8Array`);
}

/** Unlike `instanceof`, also accepts an array from another realm, such as a test runner's. */
export function isBytes(value: unknown): boolean {
  return Object.prototype.toString.call(value) === "[object Uint8Array]";
}
