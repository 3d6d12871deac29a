/**
 * Wraps the SDK's OTLP/HTTP exporter in a circuit breaker. After a failed export the collector counts as down: spans are
 * dropped, the node records no new spans, and the node probes the collector with empty exports until one succeeds. The
 * SDK alone would keep recording spans that it can't deliver, and report each failure to a global handler.
 * @module
 */
import { type ExportResult, ExportResultCode } from "@opentelemetry/core";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-proto";
import type { ReadableSpan, SpanExporter } from "@opentelemetry/sdk-trace";
import type { Logger } from "pino";
import type { Clock, Timer } from "../host/clock.ts";
import type { TracingOptions } from "../model/trace.ts";

const probeIntervalMs = 5_000;

export interface CollectorOptions extends Pick<TracingOptions, "endpoint" | "isEndpointExact" | "headers"> {
  readonly clock: Clock;
  readonly logger: Logger;
}

export class Collector implements SpanExporter {
  isDown = false;
  readonly #exporter: SpanExporter;
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** The URL without its credentials and query. */
  readonly #shownUrl: string;
  /**
   * Whether the current outage was logged. Only a successful export of real spans clears this flag, because a collector
   * may accept the empty probes and reject everything else.
   */
  #isOutageLogged = false;
  #probe: Timer | undefined;
  #isStopped = false;

  constructor({ endpoint, isEndpointExact, headers, clock, logger }: CollectorOptions) {
    const url = new URL(endpoint);
    if (url.pathname === "/" && !isEndpointExact) url.pathname = "/v1/traces";
    this.#exporter = new OTLPTraceExporter({ url: url.href, headers: { ...headers } });
    this.#clock = clock;
    this.#logger = logger;
    this.#shownUrl = `${url.origin}${url.pathname}`;
    logger.info({ url: this.#shownUrl }, `Sending traces to ${this.#shownUrl}`);
  }

  export(spans: ReadableSpan[], done: (result: ExportResult) => void): void {
    if (this.isDown) {
      done({ code: ExportResultCode.SUCCESS });
      return;
    }
    this.#exporter.export(spans, ({ code, error }) => {
      if (code === ExportResultCode.SUCCESS) this.#succeeded();
      else this.#failed(error);
      // Always report success. The SDK would pass a failure to the global error handler, which belongs to the embedding
      // program.
      done({ code: ExportResultCode.SUCCESS });
    });
  }

  async shutdown(): Promise<void> {
    if (!this.isDown) await this.#exporter.shutdown();
  }

  /** Stops probing the collector and logging its state. */
  stop(): void {
    this.#isStopped = true;
    this.#probe?.cancel();
  }

  #succeeded(): void {
    if (!this.#isOutageLogged || this.isDown || this.#isStopped) return;
    this.#isOutageLogged = false;
    this.#logger.info({ url: this.#shownUrl }, `The collector at ${this.#shownUrl} accepts traces again`);
  }

  #failed(error: Error | undefined): void {
    if (this.isDown || this.#isStopped) return;
    this.isDown = true;
    this.#probeLater();
    if (this.#isOutageLogged) return;
    this.#isOutageLogged = true;
    this.#logger.warn(
      { url: this.#shownUrl },
      `Cannot send traces to ${this.#shownUrl}: ${whyOf(error)}. Tracing is paused until the collector responds. ` +
        "Check that the collector is running, and that the URL has its OTLP/HTTP port",
    );
  }

  #probeLater(): void {
    if (this.#isStopped) return;
    this.#probe = this.#clock.after(probeIntervalMs, () => {
      this.#exporter.export([], ({ code }) => {
        if (code === ExportResultCode.SUCCESS) this.isDown = false;
        else this.#probeLater();
      });
    });
  }
}

function whyOf(error: (Error & { code?: unknown }) | undefined): string {
  if (typeof error?.code === "number") return `HTTP status ${error.code}`;
  return error?.message || String(error?.code ?? "no response");
}
