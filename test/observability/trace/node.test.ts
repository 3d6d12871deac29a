/**
 * Traces and log lines of a standalone node in this process. Closing a node flushes its spans, so most tests need not
 * wait.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { test } from "node:test";
import { pino } from "pino";
import type { TracingOptions } from "../../../src/model/trace.ts";
import { createNode, type NodeOptions } from "../../../src/node.ts";
import { until } from "../../support/until.ts";
import { startReceiver } from "./support/receiver.ts";
import { callerSpan, grpcClient, type LogLine, records, restAppend, treeOf } from "./support/traces.ts";

const slow = { timeout: 120_000 };
const steps = ["log.queue", "log.sync", "log.write"];
const indented = (lines: readonly string[]) => lines.map((line) => `  ${line}`);

async function startTraced(tracing: Partial<TracingOptions> | "off", options: Partial<NodeOptions> = {}) {
  const receiver = await startReceiver();
  const dataFolder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-traces-"));
  const logged: LogLine[] = [];
  const logger = pino({ level: "info" }, { write: (line: string) => void logged.push(JSON.parse(line)) });
  const node = await createNode({
    dataFolder,
    listen: { host: "127.0.0.1", port: 0 },
    nodeId: "solo",
    logger,
    tracing: tracing === "off" ? undefined : { endpoint: receiver.url, sampleRatio: 0, ...tracing },
    ...options,
  });
  const grpc = grpcClient(node.url);
  const stop = async () => {
    grpc.close();
    await node.close();
    return receiver.spans;
  };
  const remove = async () => {
    await stop();
    await receiver.close();
    fs.rmSync(dataFolder, { recursive: true });
  };
  return { node, url: node.url, client: grpc.client, receiver, logger, logged, stop, remove };
}

/** A test with a node of its own. */
function traced(
  name: string,
  tracing: Parameters<typeof startTraced>[0],
  body: (node: Awaited<ReturnType<typeof startTraced>>) => Promise<void>,
  options?: Partial<NodeOptions>,
): void {
  test(name, slow, async () => {
    const node = await startTraced(tracing, options);
    await body(node).finally(node.remove);
  });
}

traced("an append shows its queue, write and sync in order, whether small or large", {}, async ({ url, stop }) => {
  const callers = [callerSpan(), callerSpan()];
  await restAppend(url, "orders", callers[0]?.headers);
  // This large batch is written to a segment, not to the journal.
  await restAppend(url, "orders", callers[1]?.headers, "x".repeat(1_000_000));

  const spans = await stop();
  for (const { spanId, traceId } of callers) {
    assert.deepEqual(treeOf(spans, spanId), ["rest/append", ...indented(steps)]);
    const [call, ...parts] = ["rest/append", "log.queue", "log.write", "log.sync"].map((name) =>
      spans.find((span) => span.traceId === traceId && span.name === name),
    );
    const times = [call?.startNanos, ...parts.flatMap((span) => [span?.startNanos, span?.endNanos]), call?.endNanos];
    // The node may correct its wall time by some milliseconds.
    for (const [at, time] of times.entries()) assert.ok(Number(time) >= Number(times[at - 1] ?? 0) - 5e6, `${times}`);
    assert.ok(Math.abs(Number(call?.startNanos) / 1e6 - Date.now()) < slow.timeout);
  }
  assert.ok(spans.some(({ startNanos }) => startNanos % 1_000_000n > 1_000n));
});

traced(
  "each batch of a split body has a span of its own",
  {},
  async ({ url, stop }) => {
    const { headers, spanId } = callerSpan();
    await restAppend(url, "orders", { ...headers, "content-type": "application/x-ndjson" }, "1\n2\n3\n");
    const batch = indented(["append", ...indented(steps)]);
    assert.deepEqual(treeOf(await stop(), spanId), ["rest/append", ...batch, ...batch]);
  },
  { limits: { batchMaxRecords: 2 } },
);

traced("other calls have a server span, which a caller's error doesn't mark as failed", {}, async (node) => {
  await restAppend(node.url, "orders", {}, "abc");
  const [read, missing] = [callerSpan(), callerSpan()];
  await node.client.read({ stream: "orders" }, read);
  const response = await fetch(`${node.url}/v1/streams/missing`, missing);

  await node.stop();
  const [span] = node.receiver.trace(read.traceId);
  const { "tailrace.request_id": _, ...attributes } = span?.attributes ?? {};
  assert.deepEqual([span?.name, span?.kind, span?.parentId], ["LogService/Read", "server", read.spanId]);
  assert.deepEqual([span?.resource["service.name"], span?.node], ["tailrace", "solo"]);
  assert.deepEqual(attributes, {
    "rpc.system.name": "grpc",
    "rpc.system": "grpc",
    "rpc.method": "LogService/Read",
    "client.address": "127.0.0.1",
    "tailrace.protocol": "grpc",
    "tailrace.code": "ok",
    "tailrace.stream": "orders",
    "tailrace.start_offset": 0,
    "tailrace.next_offset": 1,
    "tailrace.bytes": 7,
  });
  const [failed] = node.receiver.trace(missing.traceId);
  assert.deepEqual(
    ["code", "stream", "request_id"].map((name) => failed?.attributes[`tailrace.${name}`]),
    ["not_found", "missing", response.headers.get("tailrace-request-id")],
  );
  assert.equal(failed?.error, undefined);
});

traced(
  "a web page may send its trace context, and read the ids of the response",
  { sampleRatio: 1 },
  async ({ url, stop }) => {
    const origin = "http://localhost:3000";
    const asked = { origin, "access-control-request-method": "POST", "access-control-request-headers": "traceparent" };
    const preflight = await fetch(`${url}/v1/streams/orders/records`, { method: "OPTIONS", headers: asked });
    const { headers } = await restAppend(url, "orders", { origin });

    assert.equal(preflight.headers.get("access-control-allow-headers"), "traceparent");
    const exposed = headers.get("access-control-expose-headers")?.split(",");
    assert.ok(exposed?.includes("traceresponse") && exposed.includes("tailrace-request-id"));
    const root = (await stop()).find(({ parentId }) => parentId === "");
    assert.equal(headers.get("traceresponse"), `00-${root?.traceId}-${root?.spanId}-01`);
  },
);

traced("a mounted app continues the caller's trace", {}, async ({ node, stop }) => {
  const caller = callerSpan();
  const response = await node.app.request("/v1/streams", caller);
  assert.match(response.headers.get("traceresponse") ?? "", new RegExp(caller.traceId));
  assert.deepEqual(treeOf(await stop(), caller.spanId), ["rest/list_streams"]);
});

traced(
  "a caller's decision not to sample is honoured, and an invalid one is ignored",
  { sampleRatio: 1 },
  async (node) => {
    const { traceId, spanId } = callerSpan();
    const isTraced = async (traceparent: string) =>
      (await restAppend(node.url, "orders", { traceparent })).headers.has("traceresponse");
    assert.equal(await isTraced(`00-${traceId}-${spanId}-00`), false);
    assert.equal(await isTraced(`01-${traceId}-${spanId}-00-later`), false);
    const invalid = [
      "x",
      `ff-${traceId}-${spanId}-00`,
      `00-${"0".repeat(32)}-${spanId}-00`,
      `00-${traceId}-${spanId}-00-x`,
    ];
    for (const traceparent of invalid) assert.equal(await isTraced(traceparent), true, traceparent);
    await node.stop();
    assert.deepEqual(node.receiver.trace(traceId), []);
  },
);

traced(
  "callers can't get more calls traced than the limit allows, even by posing as nodes",
  { callerMaxPerS: 2 },
  async (node) => {
    const asNode = {
      "tailrace-forwarded": "n9",
      "tailrace-forwarded-sampled": "1",
      "tailrace-forwarded-request-id": "a",
    };
    const beginMs = performance.now();
    const responses = await Promise.all(
      Array.from({ length: 60 }, () => restAppend(node.url, "orders", { ...callerSpan().headers, ...asNode })),
    );
    const allowed = 2 + (2 * (performance.now() - beginMs)) / 1000;
    const count = responses.filter(({ headers }) => headers.has("traceresponse")).length;
    assert.ok(count >= 2 && count <= allowed, `${count} calls were traced`);
    assert.equal(new Set(responses.map(({ headers }) => headers.get("tailrace-request-id"))).size, 60);
  },
);

traced("with a limit of 0, the ratio alone decides", { callerMaxPerS: 0, sampleRatio: 0.5 }, async (node) => {
  for (const flags of ["00", "01"] as const) {
    const { headers } = callerSpan(flags);
    const responses = await Promise.all(Array.from({ length: 100 }, () => restAppend(node.url, "orders", headers)));
    const count = responses.filter((response) => response.headers.has("traceresponse")).length;
    assert.ok(count > 20 && count < 80, `${count} of 100 calls were traced`);
  }
});

traced("a long AppendStream has spans for only some of its appends", {}, async ({ client, stop }) => {
  const requests = async function* () {
    for (let sent = 0; sent < 1_500; sent++) yield { stream: "orders", records: records("a") };
  };
  const beginMs = performance.now();
  for await (const _ of client.appendStream(requests(), callerSpan()));
  const allowed = 100 + (performance.now() - beginMs) / 10;

  const spans = await stop();
  const appends = spans.filter(({ name }) => name === "append");
  assert.ok(appends.length >= 100 && appends.length <= allowed, `${appends.length} appends were traced`);
  const first = appends.find(({ attributes }) => attributes["tailrace.start_offset"] === 0);
  assert.deepEqual(treeOf(spans, first?.spanId ?? ""), steps);
});

traced(
  "a failing collector is logged once, and nothing is recorded until it responds",
  { sampleRatio: 1 },
  async (node) => {
    const { receiver, logged } = node;
    const isTraced = async () => (await restAppend(node.url, "orders")).headers.has("traceresponse");
    const collectorLines = () =>
      logged.map(({ msg }) => String(msg)).filter((text) => /^(Cannot send traces|The collector)/.test(text));
    receiver.answer = 500;
    await until(async () => !(await isTraced()));
    await until(() => receiver.requests.at(-1)?.bytes === 0);
    assert.equal(await isTraced(), false);

    receiver.answer = 200;
    await until(isTraced);
    await until(() => collectorLines().length > 1);
    assert.deepEqual(
      collectorLines().map((text) => text.split(". ")[0]),
      [
        `Cannot send traces to ${receiver.url}/v1/traces: HTTP status 500`,
        `The collector at ${receiver.url}/v1/traces accepts traces again`,
      ],
    );
  },
);

traced("a stop doesn't wait until an export to a hanging collector times out", { sampleRatio: 1 }, async (node) => {
  node.receiver.answer = "never";
  await restAppend(node.url, "orders");
  await node.stop();
  await until(() => node.receiver.requests.length > 0);
  assert.deepEqual(
    node.logged.filter(({ msg }) => String(msg).startsWith("Cannot send")),
    [],
  );
});

traced("each call has a debug line from the moment that the level allows it", "off", async (node) => {
  const { client, logger, logged, url } = node;
  const calls = () => logged.filter((line) => "rpc" in line);
  await restAppend(url, "orders");
  assert.deepEqual(calls(), []);

  logger.level = "debug";
  const caller = callerSpan();
  let requestId: string | null = null;
  const onHeader = (headers: Headers) => {
    requestId = headers.get("tailrace-request-id");
  };
  await client.append({ stream: "orders", records: records("a") }, { ...caller, onHeader });
  const leaving = new AbortController();
  for await (const _ of client.tail({ streams: [{ stream: "orders" }] }, leaving)) break;
  leaving.abort();

  await until(() => calls().length === 2);
  const [{ time: _, pid: _pid, hostname: _host, durationMs, msg, ...append } = {}, tail] = calls();
  assert.equal(msg, `LogService/Append: ok after ${durationMs} ms`);
  assert.deepEqual(append, {
    level: 20,
    requestId,
    traceId: caller.traceId,
    rpc: "LogService/Append",
    protocol: "grpc",
    code: "ok",
    stream: "orders",
    address: "127.0.0.1",
  });
  assert.deepEqual([tail?.["rpc"], tail?.["code"]], ["LogService/Tail", "canceled"]);
  assert.deepEqual(node.receiver.requests, []);
});

test("invalid tracing options prevent the start", async () => {
  const endpoint = "http://127.0.0.1:1";
  const invalid: [TracingOptions, RegExp][] = [
    [{ endpoint: "collector:4318" }, /tracing.endpoint is not an HTTP URL/],
    [{ endpoint, sampleRatio: 5 }, /tracing.sampleRatio can't be 5/],
    [{ endpoint, callerMaxPerS: -1 }, /tracing.callerMaxPerS can't be -1/],
    [{ endpoint, headers: { "a b": "c" } }, /tracing.headers has an invalid name/],
  ];
  const dataFolder = path.join(os.tmpdir(), "tailrace-never-created");
  for (const [tracing, message] of invalid) await assert.rejects(createNode({ dataFolder, tracing }), message);
});
