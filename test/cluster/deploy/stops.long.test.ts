/** A node is stopped while many appends are in flight at it. Every append that it accepted gets a correct response. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { wasNotProcessed } from "../../../src/base/http2-errors.ts";
import { appendBatch } from "../../../src/client/append/append.ts";
import { toRequestError } from "../../../src/client/common/errors.ts";
import { RecordsSchema } from "../../../src/wire/gen/tailrace/v1/record_pb.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { Metrics } from "../../support/metrics.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { connect, type Protocol, protocols } from "../support/cluster-client.ts";
import { agreed, finalLog } from "../support/judge.ts";
import { lead } from "../support/servers.ts";

const stream = "stopped";
const timeout = 120_000;
/** The number of appends that each protocol's clients keep in flight. */
const inFlight = 40;
/** This many appends complete before the node is stopped. */
const warmUp = 300;
const graceMs = 8_000;
/** Extra time for the process to exit after the grace period. */
const lateMs = 1_000;

/** The result of an append, as its client saw it. */
type AppendResult =
  | { readonly kind: "acknowledged"; readonly offset: number }
  | { readonly kind: "surely failed" | "outcome unknown" | "not answered" };

interface Sent {
  /** Unique to this append. */
  readonly value: string;
  readonly protocol: Protocol;
  readonly atMs: number;
  result?: AppendResult;
}

describe("a node that stops (SIGTERM) with many appends in flight", () => {
  for (const which of ["the leader", "a follower, which forwards them"]) {
    test(`responds to each append that it accepted: ${which}`, { timeout }, async () => {
      await withCluster({ nodes: 3 }, async ({ nodes }) => {
        const [first, second, third] = nodes;
        assert.ok(first && second && third);
        await createAt(first);
        await lead(which === "the leader" ? first : second, stream);
        const sent: Sent[] = [];
        const clients = protocols.map((protocol) => appendAt(first, protocol, sent));
        await until(() => sent.filter(({ result }) => result).length >= warmUp);
        const stoppedAtMs = performance.now();
        assert.equal(await first.end("SIGTERM"), 0);
        const tookMs = performance.now() - stoppedAtMs;
        await Promise.all(clients);
        check(sent, await valuesAt([second, third]), stoppedAtMs);
        console.log(`it ended ${tookMs.toFixed(0)} ms after SIGTERM`);
      });
    });
  }

  test("reports an unknown outcome within its grace period for appends that can't be committed", {
    timeout,
  }, async () => {
    await withCluster({ nodes: 3, args: ["--shutdown-grace", `${graceMs / 1000}s`] }, async ({ nodes }) => {
      const [first, second, third] = nodes;
      assert.ok(first && second && third);
      await createAt(first);
      await lead(first, stream);
      const sent: Sent[] = [];
      const clients = protocols.map((protocol) => appendAt(first, protocol, sent));
      await until(() => sent.filter(({ result }) => result).length >= warmUp);
      for (const node of [second, third]) node.pause();
      await until(async () => (await Metrics.of(first.url)).get("tailrace_open_calls") >= protocols.length * inFlight);
      const stoppedAtMs = performance.now();
      assert.equal(await first.end("SIGTERM"), 0);
      const tookMs = performance.now() - stoppedAtMs;
      await Promise.all(clients);
      for (const node of [second, third]) node.resume();
      check(sent, await valuesAt([second, third]), stoppedAtMs);
      const unknown = sent.filter(({ result }) => result?.kind === "outcome unknown");
      // On a slow machine, some appends arrived after the node had stopped leading.
      assert.ok(unknown.length > 0);
      console.log(`it ended ${tookMs.toFixed(0)} ms after SIGTERM`);
      assert.ok(tookMs <= graceMs + lateMs, `it took ${tookMs.toFixed(0)} ms of ${graceMs}`);
    });
  });
});

async function createAt(node: ClusterNode): Promise<void> {
  const { client, close } = connect("gRPC", node.url);
  await client.streams.createStream({ name: stream });
  close();
}

/** Appends at a node, many at once, until the node is gone. */
async function appendAt(node: ClusterNode, protocol: Protocol, sent: Sent[]): Promise<void> {
  const { client, close } = connect(protocol, node.url);
  let serial = 0;
  const work = async () => {
    while (node.isUp) {
      const append: Sent = { value: `${protocol}-${serial++}`, protocol, atMs: performance.now() };
      sent.push(append);
      try {
        const records = [{ value: new TextEncoder().encode(append.value) }];
        const { startOffset } = await client.log.append({ stream, records });
        append.result = { kind: "acknowledged", offset: Number(startOffset) };
      } catch (error) {
        append.result = resultOfError(error);
      }
    }
  };
  await Promise.all(Array.from({ length: inFlight }, work));
  close();
}

function resultOfError(error: unknown): AppendResult {
  const { kind, nothingWritten } = toRequestError(error);
  if (wasNotProcessed(error) || isRefused(error)) return { kind: "surely failed" };
  if (kind === "lost") return { kind: "not answered" };
  return { kind: nothingWritten ? "surely failed" : "outcome unknown" };
}

/** Whether the connection was refused. */
function isRefused(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  return ("code" in error && error.code === "ECONNREFUSED") || isRefused(error.cause);
}

/** Checks that every response is correct, that every accepted append got one, and that no rejected append is stored. */
function check(sent: readonly Sent[], log: readonly string[], stoppedAtMs: number): void {
  console.log(summary(sent, stoppedAtMs));
  assert.equal(new Set(log).size, log.length, "no value is stored twice");
  const there = new Set(log);
  for (const { value, protocol, atMs, result } of sent) {
    switch (result?.kind) {
      case "acknowledged":
        assert.equal(log[result.offset], value);
        break;
      case "surely failed":
        assert.ok(!there.has(value), `${value} was reported as failed, but is stored`);
        break;
      case "outcome unknown":
        break;
      default:
        assert.ok(atMs > stoppedAtMs, `${value} got no response`);
        // HTTP/1.1 can't tell a client that a request was not processed if the connection closes while it is in flight.
        assert.notEqual(protocol, "gRPC", `${value} got no response over HTTP/2`);
        assert.ok(!there.has(value), `${value} got no response, but is stored`);
    }
  }
}

function summary(sent: readonly Sent[], stoppedAtMs: number): string {
  const counts = new Map<string, number>();
  for (const { atMs, result, protocol } of sent) {
    const what = `${protocol} ${result?.kind}, sent ${atMs < stoppedAtMs ? "before" : "after"} SIGTERM`;
    counts.set(what, (counts.get(what) ?? 0) + 1);
  }
  const lines = [...counts].sort().map(([what, count]) => `${what}: ${count}`);
  return lines.join("\n");
}

/** The final values on the nodes. One more append commits or discards everything that is still undecided. */
async function valuesAt(nodes: readonly [ClusterNode, ClusterNode]): Promise<string[]> {
  const [node] = nodes;
  const { client, close } = connect("gRPC", node.url);
  const producer = { id: new Uint8Array(16).fill(1) };
  const payload = toBinary(
    RecordsSchema,
    create(RecordsSchema, { records: [{ value: new TextEncoder().encode("last") }] }),
  );
  await appendBatch(client, { stream, payload, producer: { ...producer, sequence: 0 } });
  close();
  await agreed(nodes, stream);
  return (await finalLog(node, stream)).filter(({ count }) => count > 0).map(({ value = "" }) => value);
}
