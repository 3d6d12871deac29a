/**
 * The tracer of a node: decides which calls are traced, and sends their spans to a collector. docs/reference/tracing.md
 * has the rules. The tracer registers nothing globally, so a program that embeds a node keeps its own OpenTelemetry
 * setup.
 * @module
 */
import { type SpanContext, SpanKind } from "@opentelemetry/api";
import { TraceState } from "@opentelemetry/core";
import { defaultResource, detectResources, envDetector, resourceFromAttributes } from "@opentelemetry/resources";
import { AlwaysOnSampler, BatchSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import type { Logger } from "pino";
import { TokenBucket } from "../base/token-bucket.ts";
import { parseTraceparent } from "../base/traceparent.ts";
import { version } from "../base/version.ts";
import type { Clock } from "../host/clock.ts";
import type { Span, TracedRequest, Tracer, TracingOptions } from "../model/trace.ts";
import { Collector } from "./collector.ts";
import { Replication } from "./replication.ts";
import { Recorder, remoteParent } from "./span.ts";

/** Limit for spans that wait for export. Further ones are dropped. */
const queueMaxSpans = 8_192;
/** Spans per export. Smaller exports need more requests, and larger exports block the event loop for longer. */
const exportMaxSpans = 1_024;
const exportDelayMs = 2_000;
/** Longest wait for the collector when the node stops. */
const closeMaxMs = 2_000;
/** String attributes are truncated to this length, because they contain names that callers choose. */
const attributeMaxChars = 256;

export interface NodeTracerOptions extends TracingOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Whether the node is in a cluster, where an append also waits for replication after the local sync. */
  readonly isInCluster: boolean;
}

export class NodeTracer implements Tracer {
  readonly replication: Replication;
  readonly #clock: Clock;
  readonly #sampleRatio: number;
  /** Undefined if the sampled flag of callers is ignored. */
  readonly #callerBudget: TokenBucket | undefined;
  readonly #collector: Collector;
  readonly #recorder: Recorder;
  /** Undefined until recording starts. */
  #provider: TracerProvider | undefined;

  constructor(options: NodeTracerOptions) {
    const { clock, isInCluster, sampleRatio = 0.01, callerMaxPerS = 100 } = options;
    this.#clock = clock;
    this.#sampleRatio = sampleRatio;
    this.#callerBudget = callerMaxPerS === 0 ? undefined : new TokenBucket(callerMaxPerS, clock.monotonicMs());
    this.#collector = new Collector(options);
    this.#recorder = new Recorder({
      clock,
      isPaused: () => this.#collector.isDown,
      onWriting: isInCluster ? (...batch) => this.replication.appended(...batch) : undefined,
    });
    this.replication = new Replication(this.#recorder, clock);
  }

  /** Starts recording. Spans include the node's id, which is known only once the data folder is open. */
  start(nodeId: string): void {
    const own = { "service.name": "tailrace", "service.version": version, "service.instance.id": nodeId };
    const fromEnvironment = detectResources({ detectors: [envDetector] });
    const processor = new BatchSpanProcessor({
      exporter: this.#collector,
      maxQueueSize: queueMaxSpans,
      maxExportBatchSize: exportMaxSpans,
      scheduledDelayMillis: exportDelayMs,
    });
    this.#provider = new TracerProvider({
      resource: defaultResource().merge(resourceFromAttributes(own)).merge(fromEnvironment),
      // `call` samples before the SDK is involved, which would create ids and a span even for a call that it drops.
      sampler: new AlwaysOnSampler(),
      spanLimits: { attributeValueLengthLimit: attributeMaxChars },
      spanProcessors: [processor],
    });
    this.#recorder.tracer = this.#provider.getTracer("tailrace", version);
  }

  call(name: string, request: TracedRequest, isSampled: boolean | undefined): Span | undefined {
    if (isSampled === false) return undefined;
    const parent = parseTraceparent(request.header("traceparent"));
    if (isSampled === undefined && !this.#samples(parent?.isSampled)) return undefined;
    const context = parent && withState(remoteParent(parent), request.header("tracestate"));
    return this.#recorder.begin(name, SpanKind.SERVER, context);
  }

  /** Exports the queued spans, for at most `maxMs`. Never rejects. */
  async close(maxMs: number): Promise<void> {
    await new Promise<void>((resolve) => {
      const timer = this.#clock.after(Math.min(maxMs, closeMaxMs), resolve);
      const done = () => {
        timer.cancel();
        resolve();
      };
      // `Collector` has already logged any failure.
      (this.#provider?.shutdown() ?? Promise.resolve()).then(done, done);
    });
    this.#collector.stop();
  }

  /** @param isRequested The caller's sampled flag. Undefined if the caller sent none. */
  #samples(isRequested: boolean | undefined): boolean {
    if (isRequested !== undefined && this.#callerBudget !== undefined) {
      if (!isRequested) return false;
      if (this.#callerBudget.take(1, this.#clock.monotonicMs()) === 0) return true;
    }
    // Sample at random. The SDK's sampler decides by trace id, so a caller could force sampling by choosing its ids.
    return Math.random() < this.#sampleRatio;
  }
}

function withState(context: SpanContext, tracestate: string | undefined): SpanContext {
  return tracestate === undefined ? context : { ...context, traceState: new TraceState(tracestate) };
}
