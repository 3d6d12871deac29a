/** Workers of a group that share the records of a stream. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { ServerProcess } from "../support/node-process.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { randomOfRun } from "../support/seeded.ts";
import { until } from "../support/until.ts";

let node: TestNode;
let tailrace: Tailrace;
before(async () => {
  node = await startTestNode();
  tailrace = connect(node.url);
});
after(async () => {
  await tailrace.close();
  await node.close();
});

const timeout = 120_000;
const group = "billing";
const leaseMs = 6_000;

async function streamOf(name: string, records: number, keys = records) {
  const stream = tailrace.stream(name, { codec: text });
  await stream.appendAll(Array.from({ length: records }, (_, i) => ({ value: `${i}`, key: `${i % keys}` })));
  return stream;
}

/** Whether no record of the stream is redelivered. */
async function isDone(stream: string): Promise<boolean> {
  const waitMs = leaseMs + 500;
  const { records } = await tailrace.services.consumers.receiveRecords({ stream, group, waitMs });
  return records.length === 0;
}

test("workers share the records, and work on those of a key in order", { timeout }, async () => {
  const stream = await streamOf("shared", 60, 5);
  const stop = new AbortController();
  const done: number[][] = [[], [], [], [], []];
  const busy = new Set<string>();
  const workers = [0, 1, 2].map(() =>
    stream.work(
      group,
      async ({ value, key }) => {
        const name = new TextDecoder().decode(key);
        assert.ok(!busy.has(name));
        busy.add(name);
        await new Promise((resolve) => setTimeout(resolve, 1));
        busy.delete(name);
        done[Number(name)]?.push(Number(value));
      },
      { signal: stop.signal, concurrency: 3, leaseMs, onError: (error) => assert.ifError(error) },
    ),
  );
  await until(() => done.flat().length === 60);
  stop.abort();
  await Promise.all(workers);
  assert.deepEqual(
    done,
    done.map((_, key) => Array.from({ length: 12 }, (_, i) => key + 5 * i)),
  );
  assert.ok(await isDone("shared"));
});

test("a record is redelivered if the function throws", { timeout }, async () => {
  const stream = await streamOf("thrown", 3);
  const stop = new AbortController();
  const worked: string[] = [];
  const errors: number[] = [];
  const working = stream.work(
    group,
    ({ value, deliveries }) => {
      worked.push(`${value} ${deliveries}`);
      if (value === "1" && deliveries < 3) throw new Error("not yet");
    },
    { signal: stop.signal, onError: (_, offset) => errors.push(offset) },
  );
  await until(() => worked.length === 5);
  stop.abort();
  await working;
  assert.deepEqual(worked, ["0 1", "1 1", "2 1", "1 2", "1 3"]);
  assert.deepEqual(errors, [1, 1]);
});

test("a record stays with its worker as long as the function runs, and then the worker ends", { timeout }, async () => {
  const stream = await streamOf("long", 1);
  const stop = new AbortController();
  const worked: string[] = [];
  const work = (name: string) =>
    stream.work(
      group,
      async ({ signal }) => {
        worked.push(name);
        await new Promise((resolve) => setTimeout(resolve, leaseMs + 2_000));
        stop.abort();
        assert.ok(!signal.aborted);
      },
      { signal: stop.signal, leaseMs, onError: (error) => assert.ifError(error) },
    );
  await Promise.all([work("a"), work("b")]);
  assert.equal(worked.length, 1);
  assert.ok(await isDone("long"));
});

test("the records of a worker that has died go to other workers", { timeout }, async () => {
  const stream = await streamOf("died", 3);
  const dead = await tailrace.services.consumers.receiveRecords({ stream: "died", group, leaseMs });
  assert.equal(dead.records.length, 3);
  const stop = new AbortController();
  const worked: string[] = [];
  const working = stream.work(group, ({ value, deliveries }) => worked.push(`${value} ${deliveries}`), stop);
  await until(() => worked.length === 3);
  stop.abort();
  await working;
  assert.deepEqual(worked, ["0 2", "1 2", "2 2"]);
});

test("each record is processed, although workers are killed", { timeout }, async () => {
  const records = 300;
  await streamOf("killed", records);
  const command = [...runtimeCommand("./support/worker", import.meta.url), node.url, "killed"];
  const start = () => new ServerProcess(command);
  const killed: ServerProcess[] = [];
  const workers = [start(), start(), start()];
  const done = () => {
    const output = [...killed, ...workers].map((worker) => worker.output()).join("\n");
    return new Set(output.match(/^done \d+$/gm)).size;
  };
  try {
    for (let kill = 1; kill <= 5; kill++) {
      await until(() => done() >= kill * 30);
      const [worker] = workers.splice(Math.floor(randomOfRun() * workers.length), 1, start());
      if (worker !== undefined) killed.push(worker);
      await worker?.end("SIGKILL");
    }
    await until(() => done() === records);
  } finally {
    for (const worker of workers) await worker.end("SIGKILL");
  }
});

test("a worker of a stream that doesn't exist fails", { timeout }, async () => {
  await assert.rejects(
    tailrace.stream("none").work(group, () => {}, { concurrency: 1.5 }),
    /concurrency is 1.5/,
  );
  await assert.rejects(
    tailrace.stream("none").work(group, () => {}),
    /"none"/,
  );
});
