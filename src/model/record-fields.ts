/**
 * Extracts a record's key and time from fields of its JSON value. This implements `--key-field` and `--time-field` on
 * the command line, and `key_field` and `time_field` in REST. A value without a usable field is not an error, because
 * an error would make a log shipper drop all lines of the request. Instead, the record gets no key or no time, and is
 * counted in `MissingFields`. The same step gives records their due time.
 * @module
 */
import { joinBytes } from "../base/bytes.ts";
import { parseIsoTime } from "../base/iso-time.ts";
import { jsonField, jsonStringBytes, quote } from "../base/json-field.ts";
import { dueHeader, timeMaxSeconds, timeMinSeconds } from "./records.ts";
import { encodeHeader, encodeKey, encodeTime, type RecordTime } from "./records-writer.ts";

/** A longer field is not used as a key, because copying it into the key could make the record too large. */
const keyMaxBytes = 4096;
/** A longer field can't be a time. */
const timeMaxBytes = 64;
/** The longest delay of a record: 100 years. */
export const delayMaxMs = 36_500 * 86_400_000;
const nanosPerSecond = 1_000_000_000n;

const utf8 = new TextDecoder();
const scalar = /^(true|false|-?\d+(\.\d+)?([eE][+-]?\d+)?)$/;

/** Paths of fields, such as `user.id`. */
export interface FieldPaths {
  readonly keyField?: string | undefined;
  readonly timeField?: string | undefined;
}

/** How many values had no usable field. A count is absent if its field was not configured. */
export interface MissingFields {
  readonly withoutKey?: number;
  readonly withoutTime?: number;
}

/** Gives the due time of the next record, in milliseconds since 1970. */
export type DueTime = () => number;

export class RecordFields {
  readonly #keyPath: Uint8Array | undefined;
  readonly #timePath: Uint8Array | undefined;
  readonly #due: DueTime | undefined;
  /** The last due time and its header, which most records share. */
  #lastDue: { readonly ms: number; readonly header: Uint8Array } | undefined;
  #withoutKey = 0;
  #withoutTime = 0;

  /** Undefined if no field is named, and there is no due time. */
  static of(paths: FieldPaths, due?: DueTime): RecordFields | undefined {
    return (paths.keyField ?? paths.timeField ?? due) === undefined ? undefined : new RecordFields(paths, due);
  }

  private constructor({ keyField, timeField }: FieldPaths, due: DueTime | undefined) {
    this.#due = due;
    this.#keyPath = keyField === undefined ? undefined : new TextEncoder().encode(keyField);
    this.#timePath = timeField === undefined ? undefined : new TextEncoder().encode(timeField);
  }

  /** Whether the values should be JSON objects. */
  get readsValues(): boolean {
    return this.#keyPath !== undefined || this.#timePath !== undefined;
  }

  get missing(): MissingFields {
    return {
      ...(this.#keyPath && { withoutKey: this.#withoutKey }),
      ...(this.#timePath && { withoutTime: this.#withoutTime }),
    };
  }

  /** The key, the time and the due time of the record with this value, serialized for `RecordsWriter.add`. */
  encode(value: Uint8Array): Uint8Array {
    const fields: Uint8Array[] = [];
    if (this.#keyPath !== undefined) {
      const key = keyOf(jsonField(value, this.#keyPath));
      if (key === undefined) this.#withoutKey++;
      else fields.push(encodeKey(key));
    }
    if (this.#timePath !== undefined) {
      const time = timeOf(jsonField(value, this.#timePath));
      if (time === undefined) this.#withoutTime++;
      else fields.push(encodeTime(time));
    }
    if (this.#due !== undefined) fields.push(this.#dueHeader(Math.ceil(this.#due())));
    return joinBytes(fields);
  }

  /** All headers have the same length, so the batches of a repeated `append --producer` have the same boundaries. */
  #dueHeader(ms: number): Uint8Array {
    if (this.#lastDue?.ms !== ms) {
      this.#lastDue = { ms, header: encodeHeader(dueHeader, new TextEncoder().encode(new Date(ms).toISOString())) };
    }
    return this.#lastDue.header;
  }
}

/** The content of a string, or the text of a number or boolean. */
function keyOf(field: Uint8Array | undefined): Uint8Array | undefined {
  if (field === undefined) return undefined;
  const isString = field[0] === quote;
  const key = isString ? jsonStringBytes(field) : field;
  if (key === undefined || key.length > keyMaxBytes) return undefined;
  return isString || scalar.test(utf8.decode(key)) ? key : undefined;
}

function timeOf(field: Uint8Array | undefined): RecordTime | undefined {
  if (field === undefined || field.length > timeMaxBytes) return undefined;
  const text = utf8.decode(field[0] === quote ? jsonStringBytes(field) : field);
  const time = unixTime(text) ?? isoTime(text);
  return time !== undefined && time.seconds >= timeMinSeconds && time.seconds <= timeMaxSeconds ? time : undefined;
}

/**
 * Parses seconds, milliseconds, microseconds or nanoseconds since 1970. The unit is inferred from the magnitude, which
 * is correct for the years 1974 to 5138.
 */
function unixTime(text: string): RecordTime | undefined {
  const [, whole, fraction = "", exponent = "0"] = /^(-?\d+)(?:\.(\d+))?(?:[eE]([+-]?\d\d?))?$/.exec(text) ?? [];
  if (whole === undefined) return undefined;
  const size = Math.abs(Number(text));
  const unitDigits = size < 1e11 ? 9 : size < 1e14 ? 6 : size < 1e17 ? 3 : 0;
  const shift = unitDigits + Number(exponent) - fraction.length;
  const digits = BigInt(whole + fraction);
  const total = shift >= 0 ? digits * 10n ** BigInt(shift) : digits / 10n ** BigInt(-shift);
  const nanos = ((total % nanosPerSecond) + nanosPerSecond) % nanosPerSecond;
  return { seconds: Number((total - nanos) / nanosPerSecond), nanos: Number(nanos) };
}

/**
 * Parses RFC 3339. A time without a zone is ignored, because its meaning would depend on the machine that parses it.
 */
function isoTime(text: string): RecordTime | undefined {
  // Split off the fraction to keep its nanoseconds: `parseIsoTime` would round it to microseconds.
  const [, before = text, fraction = "", zone = ""] = /^(.*:\d\d:\d\d)[.,](\d+)(.*)$/.exec(text) ?? [];
  const time = parseIsoTime(before + zone);
  if (time === undefined || time.fault !== undefined || !time.hasZone) return undefined;
  return { seconds: Math.round(time.micros / 1e6), nanos: Number(fraction.slice(0, 9).padEnd(9, "0")) };
}
