/**
 * Writes protobuf fields in place, for responses that are serialized by hand. Each function returns the position after
 * the field.
 * @module
 */
import { varintBytes, writeVarint } from "../base/varint.ts";

export const secondsTag = 0x08;
export const nanosTag = 0x10;

/** Writes a one-byte tag and a varint, which is either the field's value or the length of the data that follows. */
export function writeField(tag: number, value: number, into: Uint8Array, at: number): number {
  into[at] = tag;
  return writeVarint(value, into, at + 1);
}

/** Writes a Timestamp. @param micros Must not be negative. Append times never are. */
export function writeTime(tag: number, micros: number, into: Uint8Array, at: number): number {
  const seconds = Math.floor(micros / 1e6);
  const nanos = (micros - seconds * 1e6) * 1000;
  const length = (seconds > 0 ? 1 + varintBytes(seconds) : 0) + (nanos > 0 ? 1 + varintBytes(nanos) : 0);
  let next = writeField(tag, length, into, at);
  if (seconds > 0) next = writeField(secondsTag, seconds, into, next);
  if (nanos > 0) next = writeField(nanosTag, nanos, into, next);
  return next;
}

/** Collects fields with one-byte tags, and copies them once their total size is known. */
export class FieldWriter {
  /** Pairs of a tag and its varint. The tag 0 is followed by an index into `#raw`. */
  readonly #fields: number[] = [];
  readonly #raw: Uint8Array[] = [];
  #bytes = 0;

  number(tag: number, value: number): void {
    this.#fields.push(tag, value);
    this.#bytes += 1 + varintBytes(value);
  }

  unlessZero(tag: number, value: number): void {
    if (value !== 0) this.number(tag, value);
  }

  bytes(tag: number, bytes: Uint8Array): void {
    this.number(tag, bytes.length);
    this.raw(bytes);
  }

  raw(bytes: Uint8Array): void {
    this.#fields.push(0, this.#raw.push(bytes) - 1);
    this.#bytes += bytes.length;
  }

  /** Begins a nested message. Pass the result to `end`. */
  begin(tag: number): number {
    return this.#fields.push(tag, this.#bytes) - 1;
  }

  end(begun: number): void {
    const length = this.#bytes - (this.#fields[begun] ?? 0);
    this.#fields[begun] = length;
    this.#bytes += 1 + varintBytes(length);
  }

  finish(): Uint8Array {
    const bytes = new Uint8Array(this.#bytes);
    for (let i = 0, at = 0; i < this.#fields.length; i += 2) {
      const tag = this.#fields[i] ?? 0;
      const value = this.#fields[i + 1] ?? 0;
      const raw = tag === 0 ? this.#raw[value] : undefined;
      if (raw) bytes.set(raw, at);
      at = raw ? at + raw.length : writeField(tag, value, bytes, at);
    }
    return bytes;
  }
}
