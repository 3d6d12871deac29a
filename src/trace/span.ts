/**
 * Spans of the OpenTelemetry SDK. Parents are passed explicitly, because an implicit context would slow down every
 * call.
 * @module
 */
import * as otel from "@opentelemetry/api";
import { TokenBucket } from "../base/token-bucket.ts";
import type { Attributes, Span, TracedPosition } from "../base/trace.ts";
import type { Traceparent } from "../base/traceparent.ts";
import type { Clock } from "../host/clock.ts";

/** Rate limit for traced appends within AppendStream calls and split bodies. One sampled call may carry millions. */
const streamedAppendsMaxPerS = 100;
/** The wall clock has whole milliseconds. A larger difference means that it was set, or has drifted. */
const clockDriftMaxMs = 2;

export interface RecorderOptions {
  readonly clock: Clock;
  readonly isPaused: () => boolean;
  /** Called when a traced append has its position. Undefined for a standalone node. */
  readonly onWriting: ((group: number, position: TracedPosition, append: otel.SpanContext) => void) | undefined;
}

/** Shared by the spans of a node. */
export class Recorder {
  readonly options: RecorderOptions;
  readonly streamedAppends: TokenBucket;
  #tracer: otel.Tracer | undefined;
  #originMs = performance.timeOrigin;

  constructor(options: RecorderOptions) {
    this.options = options;
    this.streamedAppends = new TokenBucket(streamedAppendsMaxPerS, options.clock.monotonicMs());
  }

  start(tracer: otel.Tracer): void {
    this.#tracer = tracer;
  }

  /** Starts a span with a remote parent, or a new trace. Undefined while recording is off or paused. */
  begin(name: string, kind: otel.SpanKind, parent: otel.SpanContext | undefined): RecordedSpan | undefined {
    if (this.#tracer === undefined || this.options.isPaused()) return undefined;
    return new RecordedSpan({ recorder: this, tracer: this.#tracer }, name, kind, parent);
  }

  /**
   * Wall time with sub-millisecond precision. The SDK starts spans at whole milliseconds, and most of ours are shorter.
   */
  nowMs(): number {
    const { clock } = this.options;
    const monotonicMs = clock.monotonicMs();
    const wallMs = clock.nowMicros() / 1000;
    const driftMs = this.#originMs + monotonicMs - wallMs;
    // A pause between the two readings would look like drift.
    if (Math.abs(driftMs) > clockDriftMaxMs && clock.monotonicMs() - monotonicMs < 1) this.#originMs -= driftMs;
    return this.#originMs + monotonicMs;
  }
}

export function remoteParent({ traceId, spanId }: Traceparent): otel.SpanContext {
  return { traceId, spanId, traceFlags: otel.TraceFlags.SAMPLED, isRemote: true };
}

interface SpanDependencies {
  readonly recorder: Recorder;
  readonly tracer: otel.Tracer;
}

export class RecordedSpan implements Span {
  readonly #dependencies: SpanDependencies;
  readonly #span: otel.Span;
  /** The step of its batch that is in progress. */
  #step: RecordedSpan | undefined;

  constructor(dependencies: SpanDependencies, name: string, kind: otel.SpanKind, parent: otel.SpanContext | undefined) {
    const { recorder, tracer } = dependencies;
    const context = parent ? otel.trace.setSpanContext(otel.ROOT_CONTEXT, parent) : otel.ROOT_CONTEXT;
    this.#dependencies = dependencies;
    this.#span = tracer.startSpan(name, { kind, startTime: recorder.nowMs() }, context);
  }

  get traceId(): string {
    return this.#span.spanContext().traceId;
  }

  get traceparent(): string {
    const { traceId, spanId } = this.#span.spanContext();
    return `00-${traceId}-${spanId}-01`;
  }

  set(attributes: Attributes): void {
    this.#span.setAttributes(attributes);
  }

  forward(peer: string, path: string): Span {
    const span = this.#child("forward", otel.SpanKind.CLIENT);
    span.set({ "tailrace.peer": peer, "rpc.method": path.slice(path.lastIndexOf(".") + 1) });
    return span;
  }

  nextAppend(): Span | undefined {
    const { streamedAppends, options } = this.#dependencies.recorder;
    if (options.isPaused() || streamedAppends.take(1, options.clock.monotonicMs()) > 0) return undefined;
    return this.#child("append");
  }

  queued(): void {
    this.#nextStep("log.queue");
  }

  writing(group: number, position: TracedPosition): void {
    this.beginWrite(position);
    this.#dependencies.recorder.options.onWriting?.(group, position, this.#span.spanContext());
  }

  syncing(): void {
    this.#nextStep("log.sync");
  }

  durable(): void {
    this.#nextStep(this.#dependencies.recorder.options.onWriting && "replica.commit");
  }

  appended({ startOffset, nextOffset }: Parameters<Span["appended"]>[0]): void {
    this.#nextStep(undefined);
    this.set({ "tailrace.start_offset": startOffset, "tailrace.next_offset": nextOffset });
  }

  end(error?: unknown): void {
    this.#step?.end(error);
    this.#step = undefined;
    if (error !== undefined) {
      const message = error instanceof Error ? error.message : String(error);
      this.#span.setStatus({ code: otel.SpanStatusCode.ERROR, message });
    }
    this.#span.end(this.#dependencies.recorder.nowMs());
  }

  beginWrite(position: TracedPosition): void {
    this.#nextStep("log.write")?.set(positionAttributes(position));
  }

  /** Ends the current step, and starts the next one if it has a name. */
  #nextStep(name: string | undefined): RecordedSpan | undefined {
    this.#step?.end();
    this.#step = name === undefined ? undefined : this.#child(name);
    return this.#step;
  }

  #child(name: string, kind = otel.SpanKind.INTERNAL): RecordedSpan {
    return new RecordedSpan(this.#dependencies, name, kind, this.#span.spanContext());
  }
}

export function positionAttributes({ index, baseOffset, nextOffset }: TracedPosition): Attributes {
  return { "tailrace.index": index, "tailrace.start_offset": baseOffset, "tailrace.next_offset": nextOffset };
}
