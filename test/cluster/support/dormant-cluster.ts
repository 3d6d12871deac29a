/** A cluster on loopback whose groups may be dormant. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { rawRequest } from "../../protocols/support/raw-call.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { until, waitMaxMs } from "../../support/until.ts";
import { LoopbackCluster, type LoopbackNode } from "./loopback-cluster.ts";

export const voters = ["a", "b", "c"];

export class DormantCluster {
  readonly nodes: LoopbackCluster;
  readonly #folder: string;

  constructor(folder: string, nodes: LoopbackCluster) {
    this.#folder = folder;
    this.nodes = nodes;
  }

  /** Starts the voters a, b and c, and any further nodes. */
  static async start(folder: string, more: readonly LoopbackNode[] = []): Promise<DormantCluster> {
    const all = [...voters.map((id) => ({ id, region: "here" })), ...more];
    const nodes = await LoopbackCluster.start(folder, all);
    await useManyStreams(all.map(({ id }) => nodes.url(id)));
    return new DormantCluster(folder, nodes);
  }

  folderOf(id: string): string {
    return path.join(this.#folder, id);
  }

  /** Resolves with the status and the JSON of the response. */
  async call(id: string, rpc: string, message: object) {
    const headers = { "content-type": "application/json" };
    const request = {
      path: `/tailrace.v1.${rpc}`,
      headers,
      body: Buffer.from(JSON.stringify(message)),
      timeoutMs: waitMaxMs,
    };
    const { status, body } = await rawRequest(this.nodes.url(id), request);
    return { status, body: JSON.parse(body.toString()) };
  }

  /** Like `call`, but the call must succeed. */
  async rpc(id: string, rpc: string, message: object) {
    const { status, body } = await this.call(id, rpc, message);
    assert.equal(status, 200, JSON.stringify(body));
    return body;
  }

  async append(id: string, stream: string, value: string, options: object = {}): Promise<void> {
    await this.rpc(id, "LogService/Append", { stream, records: [{ value: btoa(value) }], ...options });
  }

  /** The values of a stream, by a local read. */
  async values(id: string, stream: string): Promise<string[]> {
    const { batches = [] } = await this.rpc(id, "LogService/Read", { stream, start: { offset: "0" } });
    return batches.flatMap(({ records }: { records: { value: string }[] }) => records.map(({ value }) => atob(value)));
  }

  /** The sum of a metric's series. */
  async metric(id: string, name: string): Promise<number> {
    const series = (await this.#metrics(id))
      .split("\n")
      .filter((line) => line.startsWith(`${name} `) || line.startsWith(`${name}{`));
    assert.notEqual(series.length, 0, `no metric ${name}`);
    return series.reduce((sum, line) => sum + Number(line.slice(line.lastIndexOf(" "))), 0);
  }

  /** The streams that these nodes lead, without `_meta`. */
  async ledBy(ids: readonly string[]): Promise<string[]> {
    const pages = await Promise.all(ids.map((id) => this.#metrics(id)));
    const led = pages.join("").matchAll(/^tailrace_group_role\{stream="([^"]+)",role="leader"\} 1$/gm);
    return [...new Set([...led].map(([, stream = ""]) => stream))].filter((stream) => stream !== "_meta").sort();
  }

  async #metrics(id: string): Promise<string> {
    return (await rawRequest(this.nodes.url(id), { method: "GET", path: "/metrics" })).body.toString();
  }

  /** Waits until a metric has this value. */
  async untilMetric(id: string, name: string, value: number): Promise<void> {
    let last = Number.NaN;
    const has = async () => {
      last = await this.metric(id, name);
      return last === value;
    };
    await until(has, () => `${name} is ${last} on ${id}`);
  }

  async stop(ids: readonly string[], signal: "SIGTERM" | "SIGKILL" = "SIGTERM"): Promise<void> {
    await Promise.all(ids.map((id) => this.nodes.process(id).end(signal)));
  }

  /** Resolves when the nodes are ready. */
  async start(ids: readonly string[]): Promise<void> {
    await Promise.all(ids.map((id) => this.nodes.start(id)));
  }

  /** Every replica starts dormant. */
  async restart(ids: readonly string[] = voters): Promise<void> {
    await this.stop(ids);
    await this.start(ids);
  }
}
