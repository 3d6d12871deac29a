import assert from "node:assert/strict";
import { test } from "node:test";
import { SpanKind } from "@opentelemetry/api";
import { TraceState } from "@opentelemetry/core";
import { ProtobufTraceSerializer } from "@opentelemetry/otlp-transformer";
import { resourceFromAttributes } from "@opentelemetry/resources";
import { NoopSpanProcessor, type ReadableSpan } from "@opentelemetry/sdk-trace";
import { systemClock } from "../host/clock.ts";
import { serializeRequest } from "./otlp-request.ts";
import { Recorder } from "./span.ts";

test("spans are serialized to the same bytes as by the SDK", () => {
  const spans: ReadableSpan[] = [];
  const recorder = new Recorder({ clock: systemClock, isPaused: () => false, onWriting: undefined });
  recorder.output = {
    processor: Object.assign(new NoopSpanProcessor(), { onEnd: (span: ReadableSpan) => spans.push(span) }),
    resource: resourceFromAttributes({ "service.name": "tailrace", région: "zürich" }),
    instrumentationScope: { name: "tailrace", version: "1.2.3" },
  };
  const caller = { traceId: "0af7651916cd43dd8448eb211c80319c", spanId: "b7ad6b7169203331", traceFlags: 1 };
  const remote = { ...caller, isRemote: true, traceState: new TraceState("vendor=value") };
  // Each length at which a varint of a nested message grows.
  for (let length = 0; length < 300; length++) {
    const span = recorder.begin("Append", SpanKind.SERVER, [undefined, caller, remote][length % 3]) ?? assert.fail();
    const number = Math.min(2 ** length - 1, Number.MAX_SAFE_INTEGER);
    span.set({ ascii: "a".repeat(length), other: "é€😀".repeat(length % 60), number, isEven: length % 2 === 0 });
    span.queued();
    span.end(length % 5 === 0 ? new Error("ü".repeat(length)) : undefined);
  }
  for (const count of [0, 1, 2, spans.length]) {
    const some = spans.slice(0, count);
    const expected = ProtobufTraceSerializer.serializeRequest(some) ?? assert.fail();
    assert.equal(Buffer.from(serializeRequest(some)).toString("hex"), Buffer.from(expected).toString("hex"));
  }
});
