import type { Registry } from "prom-client";
import { Distribution, scrapedMetrics, secondsBuckets } from "../../../metrics/scraped-metrics.ts";
import type { RpcProtocol } from "../../../protocol/protocols.ts";
import type { AppendedRange } from "../../../wire/append-response.ts";
import type { Call } from "../call/call.ts";

/** Values of the label `protocol`. */
/** A `part` is one of the requests in an AppendMany or a KeepAliveMany. */
export type Protocol = RpcProtocol | "rest" | "durable_streams" | "part";

/** The port's open calls and connections, read at each scrape, and their limits. */
export interface OpenCounts {
  calls(): number;
  connections(): number;
  readonly connectionsMax: number;
  /** The highest number of connections that any one client has open. */
  busiestClientConnections(): number;
  readonly clientConnectionsMax: number;
  waitedSteps(): number;
}

interface CallCount {
  readonly labels: { readonly rpc: string; readonly protocol: string; readonly code: string };
  count: number;
}

/** Metrics of the API port. The labels `rpc`, `protocol` and `code` have few values, which users can't choose. */
export class ApiMetrics {
  /** By RPC. */
  readonly #calls = new Map<string, CallCount[]>();
  readonly #seconds = new Map<string, Distribution>();
  // Plain numbers, read at each scrape. Updating a prom-client counter on each append would cost more than all other
  // metrics here.
  readonly #sums = { appendedBatches: 0, appendedRecords: 0, appendedBytes: 0, readRecords: 0, readBytes: 0 };
  #tails = 0;
  #connectionsRejected = 0;

  constructor(registry: Registry, open: OpenCounts) {
    const { counter, counters, gauge, histograms } = scrapedMetrics(registry);
    const callsHelp =
      "Completed calls by RPC or route, protocol and Connect code. Each request within an AppendMany or KeepAliveMany has the protocol part";
    counters("tailrace_calls_total", callsHelp, ["rpc", "protocol", "code"], () =>
      [...this.#calls.values()].flat().map(({ labels, count }) => [labels, count]),
    );
    const secondsHelp = "Time from the first byte of a unary call to its response";
    histograms("tailrace_call_seconds", secondsHelp, "rpc", this.#seconds);
    const sums = this.#sums;
    counter("tailrace_appended_batches_total", "Batches acknowledged to clients", () => sums.appendedBatches);
    counter("tailrace_appended_records_total", "Records acknowledged to clients", () => sums.appendedRecords);
    counter("tailrace_appended_bytes_total", "Payload bytes acknowledged to clients", () => sums.appendedBytes);
    counter("tailrace_read_records_total", "Records sent to readers and tails", () => sums.readRecords);
    counter("tailrace_read_bytes_total", "Bytes of the batches sent to readers and tails", () => sums.readBytes);
    gauge("tailrace_tails", "Open tails", () => this.#tails);
    gauge("tailrace_open_calls", "Open calls, including tails", open.calls);
    counter("tailrace_turn_waits_total", "Times that a call waited for its client's turn", open.waitedSteps);
    gauge("tailrace_connections", "Open connections to the API port", open.connections);
    gauge("tailrace_connections_max", "The limit connections_max", () => open.connectionsMax);
    const busiestHelp = "Highest number of open connections from one client address";
    gauge("tailrace_busiest_client_connections", busiestHelp, open.busiestClientConnections);
    const clientHelp = "The limit client_connections_max, or 0 if there is no limit";
    gauge("tailrace_client_connections_max", clientHelp, () => open.clientConnectionsMax);
    const rejectedHelp = "Connections rejected because of the limits connections_max and client_connections_max";
    counter("tailrace_connections_refused_total", rejectedHelp, () => this.#connectionsRejected);
  }

  /** @param seconds The call's duration. Absent for streaming RPCs, whose duration says nothing about the node. */
  called(rpc: string, protocol: Protocol, code: string, seconds?: number): void {
    const counts = this.#calls.get(rpc) ?? [];
    const counted = counts.find(({ labels }) => labels.code === code && labels.protocol === protocol);
    if (counted === undefined) this.#calls.set(rpc, [...counts, { labels: { rpc, protocol, code }, count: 1 }]);
    else counted.count++;
    if (seconds === undefined) return;
    let distribution = this.#seconds.get(rpc);
    if (distribution === undefined) {
      distribution = new Distribution(secondsBuckets);
      this.#seconds.set(rpc, distribution);
    }
    distribution.add(seconds);
  }

  /** Records are counted on the node that the client called, so that a sum over all nodes counts each once. */
  appended({ routing }: Call, { duplicate, startOffset = 0, nextOffset = 0 }: AppendedRange, bytes: number): void {
    if (duplicate || routing === "forwarded") return;
    this.#sums.appendedBatches++;
    this.#sums.appendedRecords += nextOffset - startOffset;
    this.#sums.appendedBytes += bytes;
  }

  read({ routing }: Call, records: number, bytes: number): void {
    if (routing === "forwarded") return;
    this.#sums.readRecords += records;
    this.#sums.readBytes += bytes;
  }

  tailOpened(): void {
    this.#tails++;
  }

  tailClosed(): void {
    this.#tails--;
  }

  connectionRejected(): void {
    this.#connectionsRejected++;
  }
}
