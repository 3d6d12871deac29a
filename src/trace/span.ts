/**
 * The spans of a call and of the steps of its append, recorded by the SDK's tracer. Parents are passed explicitly,
 * because an implicit context would slow down every call.
 * @module
 */

import * as otel from "@opentelemetry/api";
import { present } from "../base/assert.ts";
import { errorMessageOf } from "../base/thrown.ts";
import { TokenBucket } from "../base/token-bucket.ts";
import type { Traceparent } from "../base/traceparent.ts";
import type { Clock } from "../host/clock.ts";
import type { Attributes, Span, TracedPosition } from "../model/trace.ts";

/**
 * Rate limit for traced appends within AppendStream calls, and within REST requests whose body is split into several
 * batches. One sampled call may carry millions of appends.
 */
const streamedAppendsMaxPerS = 100;
/**
 * Maximum difference between the wall clock, whose resolution is one millisecond, and the time derived from the
 * monotonic clock. A larger difference means that the wall clock was adjusted or has drifted.
 */
const clockDriftMaxMs = 2;

export interface RecorderOptions {
  readonly clock: Clock;
  readonly isPaused: () => boolean;
  /** Called when a traced append has been assigned its position in the log. Undefined for a standalone node. */
  readonly onWriting: ((group: number, position: TracedPosition, append: otel.SpanContext) => void) | undefined;
}

/** Shared by the spans of a node. */
export class Recorder {
  readonly options: RecorderOptions;
  readonly streamedAppends: TokenBucket;
  /** Undefined until recording starts. */
  tracer: otel.Tracer | undefined;
  #originMs = performance.timeOrigin;

  constructor(options: RecorderOptions) {
    this.options = options;
    this.streamedAppends = new TokenBucket(streamedAppendsMaxPerS, options.clock.monotonicMs());
  }

  /** Starts a child of `parent`, or a new trace if there is no parent. Undefined while recording is off or paused. */
  begin(name: string, kind: otel.SpanKind, parent: otel.SpanContext | undefined): RecordedSpan | undefined {
    if (this.tracer === undefined || this.options.isPaused()) return undefined;
    return new RecordedSpan(this, name, kind, parent);
  }

  /**
   * Wall time with sub-millisecond precision. The SDK would start each span at a whole millisecond, but most spans are
   * shorter than that, so the steps of an append would appear out of order.
   */
  nowMs(): number {
    const { clock } = this.options;
    const monotonicMs = clock.monotonicMs();
    const wallMs = clock.nowMicros() / 1000;
    const driftMs = this.#originMs + monotonicMs - wallMs;
    // Read the monotonic clock again to rule out a pause between the two readings above, which would look like drift.
    if (Math.abs(driftMs) > clockDriftMaxMs && clock.monotonicMs() - monotonicMs < 1) this.#originMs -= driftMs;
    return this.#originMs + monotonicMs;
  }
}

export function remoteParent({ traceId, spanId }: Traceparent): otel.SpanContext {
  return { traceId, spanId, traceFlags: otel.TraceFlags.SAMPLED, isRemote: true };
}

export class RecordedSpan implements Span {
  readonly #recorder: Recorder;
  readonly #span: otel.Span;
  /** The child span for the current step of this span's batch, such as `log.write` or `log.sync`. */
  #step: RecordedSpan | undefined;

  constructor(
    recorder: Recorder,
    name: string,
    kind: otel.SpanKind,
    parent: otel.SpanContext | undefined,
    startMs = recorder.nowMs(),
  ) {
    this.#recorder = recorder;
    const tracer = present(recorder.tracer, "a span begins only after recording has started");
    // Never the active context: it belongs to the program that embeds the node.
    const context = parent === undefined ? otel.ROOT_CONTEXT : otel.trace.setSpanContext(otel.ROOT_CONTEXT, parent);
    this.#span = tracer.startSpan(name, { kind, startTime: startMs }, context);
  }

  get traceId(): string {
    return this.#span.spanContext().traceId;
  }

  get traceparent(): string {
    const { traceId, spanId } = this.#span.spanContext();
    return `00-${traceId}-${spanId}-01`;
  }

  set(attributes: Attributes): void {
    if (this.#span.isRecording()) this.#span.setAttributes(attributes);
  }

  forward(peer: string, path: string): Span {
    const span = this.#child("forward", otel.SpanKind.CLIENT);
    span.set({ "tailrace.peer": peer, "rpc.method": path.slice(path.lastIndexOf(".") + 1) });
    return span;
  }

  nextAppend(): Span | undefined {
    const { streamedAppends, options } = this.#recorder;
    if (options.isPaused() || streamedAppends.take(1, options.clock.monotonicMs()) > 0) return undefined;
    return this.#child("append");
  }

  queued(): void {
    this.#nextStep("log.queue");
  }

  writing(group: number, position: TracedPosition): void {
    this.beginWrite(position);
    this.#recorder.options.onWriting?.(group, position, this.#span.spanContext());
  }

  syncing(): void {
    this.#nextStep("log.sync");
  }

  durable(): void {
    this.#nextStep(this.#recorder.options.onWriting && "replica.commit");
  }

  appended({ startOffset, nextOffset }: Parameters<Span["appended"]>[0]): void {
    this.#nextStep(undefined);
    this.set({ "tailrace.start_offset": startOffset, "tailrace.next_offset": nextOffset });
  }

  end(error?: unknown): void {
    this.#endAt(this.#recorder.nowMs(), error);
  }

  #endAt(nowMs: number, error?: unknown): void {
    if (this.#step !== undefined) this.#step.#endAt(nowMs, error);
    this.#step = undefined;
    if (!this.#span.isRecording()) return;
    if (error !== undefined) this.#span.setStatus({ code: otel.SpanStatusCode.ERROR, message: errorMessageOf(error) });
    this.#span.end(nowMs);
  }

  beginWrite(position: TracedPosition): void {
    this.#nextStep("log.write")?.set(positionAttributes(position));
  }

  /** Ends the current step, and starts the next step if `name` is given. */
  #nextStep(name: string | undefined): RecordedSpan | undefined {
    const nowMs = this.#recorder.nowMs();
    if (this.#step !== undefined) this.#step.#endAt(nowMs);
    this.#step = name === undefined ? undefined : this.#child(name, otel.SpanKind.INTERNAL, nowMs);
    return this.#step;
  }

  #child(name: string, kind = otel.SpanKind.INTERNAL, startMs?: number): RecordedSpan {
    return new RecordedSpan(this.#recorder, name, kind, this.#span.spanContext(), startMs);
  }
}

export function positionAttributes({ index, baseOffset, nextOffset }: TracedPosition): Attributes {
  return { "tailrace.index": index, "tailrace.start_offset": baseOffset, "tailrace.next_offset": nextOffset };
}
