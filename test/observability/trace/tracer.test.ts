/** The limits of the tracer, which a node reaches only under load or after faults. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { pino } from "pino";
import { systemClock } from "../../../src/host/clock.ts";
import { NodeTracer } from "../../../src/trace/tracer.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { compileForNode, hasDeno, programsOf, removeCompiled } from "../../support/runtimes.ts";
import { until } from "../../support/until.ts";
import { startReceiver } from "./support/receiver.ts";

const slow = { timeout: 120_000 };
const folder = temporaryFolder();
after(removeCompiled);

async function startTracer() {
  const receiver = await startReceiver();
  const logger = pino({ level: "silent" });
  const tracer = new NodeTracer({ endpoint: receiver.url, clock: systemClock, logger, isInCluster: true });
  tracer.start("n1");
  const call = () => tracer.call("call", { header: () => undefined }, true);
  const append = (index: number) => call()?.writing(7, { index, term: 2, baseOffset: index, nextOffset: index + 1 });
  const close = () => tracer.close(slow.timeout).then(receiver.close);
  return { receiver, replication: tracer.replication, call, append, close };
}

const batch = (index: number, term = 2) => ({ index, term, bytes: new Uint8Array(10) });

test("spans beyond the export queue are dropped", slow, async () => {
  const { receiver, call, close } = await startTracer();
  for (let count = 0; count < 10_000; count++) call()?.end();
  // The first 1,024 spans were exported at once, and the queue holds 8,192 more.
  const kept = 1_024 + 8_192;
  await until(() => receiver.spans.length >= kept);
  await close();
  assert.equal(receiver.spans.length, kept);
});

test(
  "a leader sends the traces of its last 1,024 traced batches, unless another term replaced them",
  slow,
  async () => {
    const { replication, append, close } = await startTracer();
    for (let index = 0; index <= 1_024; index++) append(index);
    const traces = replication.follower("n2").sending(7, [batch(0), batch(1), batch(2, 3), batch(1_024), batch(1_025)]);
    await close();
    assert.deepEqual(
      traces?.map(({ index }) => index),
      [1, 1_024],
    );
  },
);

test("a batch that the follower never acknowledges has a failed span", slow, async () => {
  const { receiver, replication, append, close } = await startTracer();
  for (const index of [1, 2]) append(index);
  const follower = replication.follower("n2");
  follower.sending(7, [batch(1), batch(2)]);
  follower.acknowledged(7, 2);
  follower.sessionEnded();
  await until(() => receiver.spans.length === 2);
  await close();
  assert.deepEqual(
    receiver.spans.map(({ attributes, error }) => [attributes["tailrace.index"], error]),
    [
      [1, undefined],
      [2, "the session with the follower ended"],
    ],
  );
});

test("each runtime exports spans with their parent, their error and truncated attributes", slow, async () => {
  const source = "test/observability/trace/support/traced-call.ts";
  compileForNode(source);
  for (const { runtime, program } of programsOf(source).filter(({ runtime }) => runtime !== "deno" || hasDeno)) {
    const receiver = await startReceiver();
    const tracing = new ServerProcess([...program, receiver.url, runtime]);
    const status = await tracing.ended;
    await receiver.close();
    assert.deepEqual([status, tracing.output()], [0, ""]);
    const failed = { node: runtime, error: "the disk is full" };
    assert.deepEqual(
      receiver.spans.map(({ name, parentId, attributes, node, error }) => ({
        name,
        parentId,
        attributes,
        node,
        error,
      })),
      [
        { name: "log.queue", parentId: receiver.spans[1]?.spanId, attributes: {}, ...failed },
        {
          name: "call",
          parentId: "",
          attributes: { "tailrace.stream": "s".repeat(256), "tailrace.bytes": 7 },
          ...failed,
        },
      ],
    );
  }
});

test("a node loads the SDK only if it traces", slow, () => {
  const program = `
    const { createNode } = await import(${JSON.stringify(new URL("../../../src/node.ts", import.meta.url))});
    for (const tracing of [undefined, { endpoint: "http://127.0.0.1:1", sampleRatio: 0 }]) {
      await (await createNode({ dataFolder: ${JSON.stringify(folder)}, tracing })).close();
      console.log(Object.keys(require.cache).some((file) => /@opentelemetry.(?!api.)/.test(file)));
    }`;
  const bun = fileURLToPath(new URL("../../../node_modules/.bin/bun", import.meta.url));
  assert.equal(execFileSync(bun, ["-e", program], { encoding: "utf8", stdio: "pipe" }), "false\ntrue\n");
});
