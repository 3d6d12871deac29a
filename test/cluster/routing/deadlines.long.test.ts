/**
 * Deadlines are enforced at the leader and through a follower. The tests send raw requests, so that no client library
 * enforces the deadline instead.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import { after, before, describe, test } from "node:test";
import { type DescMethodUnary, fromJson, type JsonObject, toBinary } from "@bufbuild/protobuf";
import { present } from "../../../src/base/assert.ts";
import type { Disk } from "../../../src/host/disk.ts";
import { nodeDisk } from "../../../src/host/node-disk.ts";
import { Fate } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { detailIn, envelope, rawRequest } from "../../protocols/support/raw-call.ts";
import { passed } from "../../protocols/support/slow-streams.ts";
import { Metrics } from "../../support/metrics.ts";
import { until } from "../../support/until.ts";
import { temporaryFolder } from "../support/node.ts";
import { newCluster, ServedNode, type TestCluster } from "../support/served-node.ts";

const timeout = 120_000;
const lateMaxMs = 100;
const stream = "s";
const appendRequest = { stream, records: [{}] };

let cluster: TestCluster;
let nodes: ServedNode[] = [];
/** While this promise is pending, the syncs of all nodes wait. */
let held: Promise<void> = Promise.resolve();
/** The deadlines of forwarded appends. */
const forwardedMs: number[] = [];

function holdingDisk(): Disk {
  const disk = nodeDisk();
  const open = disk.open.bind(disk);
  disk.open = async (...args) => {
    const file = await open(...args);
    const sync = file?.sync.bind(file);
    return file && Object.assign(file, { sync: () => held.then(sync) });
  };
  return disk;
}

before(
  async () => {
    const ids = ["a", "b", "c"];
    cluster = await newCluster(await temporaryFolder(), ids);
    cluster.disk = holdingDisk();
    cluster.onForwarded = (exchange) => {
      if (exchange.url.endsWith("/Append")) forwardedMs.push(Number(exchange.header("connect-timeout-ms")));
    };
    nodes = await Promise.all(ids.map((id) => ServedNode.start(cluster, id)));
  },
  { timeout },
);
after(async () => {
  for (const node of nodes) await node.kill();
  await fs.rm(cluster.path, { recursive: true });
});

async function call(
  { url }: ServedNode,
  method: DescMethodUnary,
  request: JsonObject,
  timeoutMs: number,
  bodyAfterMs = 0,
) {
  const headers = { "content-type": "application/grpc", "grpc-timeout": `${timeoutMs}m` };
  const body = envelope(toBinary(method.input, fromJson(method.input, request)));
  const beginMs = performance.now();
  const answer = await rawRequest(url, {
    path: `/${LogService.typeName}/${method.name}`,
    headers,
    body,
    bodyAfter: passed(bodyAfterMs),
    timeoutMs: timeout,
  });
  const lateMs = performance.now() - beginMs - timeoutMs;
  return { status: answer.trailers["grpc-status"], fate: detailIn(answer)?.fate, lateMs };
}

for (const role of ["leader", "follower"])
  describe(`at a ${role}`, () => {
    /** Returns a node with this role, once all nodes know the leader. */
    const ready = async () => {
      await until(async () => {
        const answers = await Promise.all(
          nodes.map((node) => call(node, LogService.method.append, appendRequest, 10_000)),
        );
        return answers.every(({ status }) => status === "0");
      });
      return present(
        nodes.find((node) => node.leads(stream) === (role === "leader")),
        "a node has the role",
      );
    };
    const areCallsOver = () =>
      until(async () => {
        const all = await Promise.all(nodes.map(({ url }) => Metrics.of(url)));
        return all.every((metrics) => metrics.get("tailrace_open_calls") === 0);
      });

    // A busy machine may need several tries to respond in time. A node that ignores the deadline never does.
    test("C043: an append whose sync hangs fails on time, with an unknown outcome", { timeout }, async () => {
      await until(async () => {
        const node = await ready();
        forwardedMs.length = 0;
        held = passed(2000);
        const answers = [];
        for (let count = 0; count < 3; count++)
          answers.push(await call(node, LogService.method.append, appendRequest, 50));
        await areCallsOver();
        await held;
        if (answers.some(({ lateMs }) => lateMs > lateMaxMs)) return false;
        assert.deepEqual(
          answers.map(({ status }) => status),
          Array(3).fill("4"),
        );
        return answers.every(({ fate }) => fate === Fate.UNKNOWN);
      });
      assert.equal(forwardedMs.length, role === "leader" ? 0 : 3);
      assert.ok(
        forwardedMs.every((ms) => ms > 0 && ms <= 50),
        `the leader got ${forwardedMs}`,
      );
    });

    if (role === "follower")
      test("C043: the leader gets only the time that is left", { timeout }, async () => {
        await until(async () => {
          const { status } = await call(await ready(), LogService.method.append, appendRequest, 3000, 500);
          const leftMs = forwardedMs.at(-1) ?? 0;
          return status === "0" && leftMs > 2000 && leftMs < 2600;
        });
      });

    test("C043: a long poll of 30 s fails on time", { timeout }, async () => {
      const node = await ready();
      const request = { stream, start: { latest: true }, waitMs: 30_000, consistency: "CONSISTENCY_LINEARIZABLE" };
      await until(async () => {
        const { status, lateMs } = await call(node, LogService.method.read, request, 1000);
        assert.equal(status, "4");
        assert.ok(lateMs > -10, `it was ${-lateMs} ms early`);
        return lateMs < lateMaxMs;
      });
      await areCallsOver();
    });
  });
