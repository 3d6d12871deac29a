/**
 * Serializes spans as an OTLP ExportTraceServiceRequest, and produces the same bytes as the SDK. The SDK's serializer
 * makes two passes and allocates memory for each id, so it blocks the event loop several times as long.
 * @module
 */
import type { Attributes, AttributeValue, HrTime } from "@opentelemetry/api";
import type { ReadableSpan } from "@opentelemetry/sdk-trace";
import { varintBytes, writeVarint } from "../base/varint.ts";

const Wire = { varint: 0, fixed64: 1, bytes: 2, fixed32: 5 } as const;
/** Bits of a span's flags. `isRemote` says whether the parent is remote, and `hasIsRemote` whether that is known. */
const hasIsRemote = 0x100;
const isRemote = 0x200;
const usualSpanBytes = 256;

/** @param spans Must share one resource and one scope, and have no events or links. */
export function serializeRequest(spans: readonly ReadableSpan[]): Uint8Array {
  const [first] = spans;
  if (first === undefined) return new Uint8Array(0);
  const out = new Writer(spans.length * usualSpanBytes);
  const resourceSpans = out.begin(1);
  const resource = out.begin(1);
  writeAttributes(out, 1, first.resource.attributes);
  out.number(2, 0);
  out.end(resource);
  const scopeSpans = out.begin(2);
  const scope = out.begin(1);
  out.text(1, first.instrumentationScope.name);
  out.text(2, first.instrumentationScope.version ?? "");
  out.end(scope);
  for (const span of spans) writeSpan(out, span);
  out.end(scopeSpans);
  out.end(resourceSpans);
  return out.written;
}

function writeSpan(out: Writer, span: ReadableSpan): void {
  const { traceId, spanId, traceState, traceFlags } = span.spanContext();
  const { parentSpanContext: parent, status } = span;
  const start = out.begin(2);
  out.hex(1, traceId);
  out.hex(2, spanId);
  const state = traceState?.serialize();
  if (state) out.text(3, state);
  if (parent) out.hex(4, parent.spanId);
  out.text(5, span.name);
  // OTLP's enum of span kinds begins with "unspecified", which the OpenTelemetry API's enum lacks.
  out.number(6, span.kind + 1);
  out.time(7, span.startTime);
  out.time(8, span.endTime);
  writeAttributes(out, 9, span.attributes);
  out.number(10, span.droppedAttributesCount);
  out.number(12, span.droppedEventsCount);
  out.number(14, span.droppedLinksCount);
  const statusStart = out.begin(15);
  if (status.message) out.text(2, status.message);
  out.number(3, status.code);
  out.end(statusStart);
  out.fixed32(16, traceFlags | hasIsRemote | (parent?.isRemote ? isRemote : 0));
  out.end(start);
}

function writeAttributes(out: Writer, field: number, attributes: Attributes): void {
  for (const name in attributes) {
    const pair = out.begin(field);
    out.text(1, name);
    const value = out.begin(2);
    writeValue(out, attributes[name]);
    out.end(value);
    out.end(pair);
  }
}

/**
 * Our numeric attributes are offsets, counts and sizes, so only non-negative integers are written as numbers. Any other
 * value, except a boolean, is written as text.
 */
function writeValue(out: Writer, value: AttributeValue | undefined): void {
  if (typeof value === "boolean") out.number(2, Number(value));
  else if (typeof value === "number" && Number.isSafeInteger(value) && value >= 0) out.number(3, value);
  else out.text(1, String(value));
}

/** Writes protobuf fields into a growing buffer. */
class Writer {
  #bytes: Buffer;
  #at = 0;

  constructor(capacity: number) {
    this.#bytes = Buffer.allocUnsafe(capacity);
  }

  get written(): Uint8Array {
    return this.#bytes.subarray(0, this.#at);
  }

  /** Begins a nested message, and reserves one byte for its length. Returns the argument for `end`. */
  begin(field: number): number {
    this.#tag(field, Wire.bytes, 1);
    return ++this.#at;
  }

  end(start: number): void {
    const length = this.#at - start;
    const moreBytes = varintBytes(length) - 1;
    if (moreBytes > 0) {
      this.#reserve(moreBytes);
      this.#bytes.copyWithin(start + moreBytes, start, this.#at);
      this.#at += moreBytes;
    }
    writeVarint(length, this.#bytes, start - 1);
  }

  number(field: number, value: number): void {
    this.#tag(field, Wire.varint, 8);
    this.#at = writeVarint(value, this.#bytes, this.#at);
  }

  text(field: number, text: string): void {
    const start = this.begin(field);
    this.#reserve(3 * text.length);
    const bytes = this.#bytes;
    // For short ASCII, a loop is faster than a call into the runtime.
    let allBits = 0;
    for (let at = 0; at < text.length; at++) {
      const code = text.charCodeAt(at);
      bytes[start + at] = code;
      allBits |= code;
    }
    this.#at += allBits < 0x80 ? text.length : bytes.write(text, start);
    this.end(start);
  }

  /** @param digits In lower case. */
  hex(field: number, digits: string): void {
    const start = this.begin(field);
    this.#reserve(digits.length);
    for (let at = 0; at < digits.length; at += 2) {
      this.#bytes[this.#at++] = (hexDigit(digits.charCodeAt(at)) << 4) | hexDigit(digits.charCodeAt(at + 1));
    }
    this.end(start);
  }

  /** Nanoseconds since 1970. */
  time(field: number, [seconds, nanos]: HrTime): void {
    this.#tag(field, Wire.fixed64, 8);
    this.#at = this.#bytes.writeBigUInt64LE(BigInt(seconds) * 1_000_000_000n + BigInt(nanos), this.#at);
  }

  fixed32(field: number, value: number): void {
    this.#tag(field, Wire.fixed32, 4);
    this.#at = this.#bytes.writeUInt32LE(value, this.#at);
  }

  #tag(field: number, wireType: number, valueMaxBytes: number): void {
    this.#reserve(2 + valueMaxBytes);
    this.#at = writeVarint((field << 3) | wireType, this.#bytes, this.#at);
  }

  #reserve(bytes: number): void {
    if (this.#at + bytes <= this.#bytes.length) return;
    const grown = Buffer.allocUnsafe(2 * (this.#at + bytes));
    grown.set(this.written);
    this.#bytes = grown;
  }
}

function hexDigit(code: number): number {
  return code <= 0x39 ? code - 0x30 : code - 0x57;
}
