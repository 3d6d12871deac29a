/** Workers of a pattern on three nodes, while workers and nodes fail. In `test:long`, they take the whole machine. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { concurrently } from "../../../src/base/concurrently.ts";
import { silenceMaxMs, whenAnswered } from "../../../src/client/common/retry.ts";
import { connect, headerText, type Tailrace, text } from "../../../src/client/index.ts";
import { PushOrder } from "../../../src/wire/gen/tailrace/v1/push_pb.ts";
import { buildGoExample, needsGo } from "../../examples/support/go-program.ts";
import { source, tool } from "../../python/commands.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { isLong } from "../../support/long.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { runtimeCommand } from "../../support/runtime.ts";
import { needs } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { downloads } from "../../tools/downloads.ts";

const [streams, rounds] = isLong ? [50_000, 6] : [300, 3];
const name = "billing";
const poisoned = 7;
const streamOf = (number: number) => `orders/${number}`;
/** Every tenth stream gets a fourth record, a round after its first three. */
const hasFourth = (number: number) => number % 10 === 0;
const valuesOf = (number: number) => ["a", number === poisoned ? "poison" : "b", "c"];
const subscriptionAt = async ({ services }: Tailrace) =>
  (await whenAnswered(() => services.push.getSubscription({ name }))).subscription;

/** A worker that is started again whenever it ends. */
class Supervised {
  process: ServerProcess;
  starts = 0;
  #isOver = false;
  readonly #start: () => ServerProcess;

  constructor(start: () => ServerProcess) {
    this.#start = start;
    this.process = this.#restart();
  }

  async end(): Promise<void> {
    this.#isOver = true;
    await this.process.end("SIGKILL");
  }

  #restart(): ServerProcess {
    this.starts += 1;
    const started = this.#start();
    void started.ended.then(() => {
      if (!this.#isOver) this.process = this.#restart();
    });
    return started;
  }
}

test("workers in three languages process each stream in order while workers and nodes are killed", {
  timeout: 1_800_000,
  ...needs(downloads.python),
  ...needsGo,
}, async () => {
  const go = await buildGoExample();
  // All workers append to one file, which so has the order of their handlers.
  const logFile = path.join(temporaryFolder(), "handled");
  const args = isLong ? ["--streams-max", "60000"] : [];
  await withCluster({ nodes: 3, args }, async (cluster) => {
    await using tailrace = connect(cluster.urls);
    const dead = tailrace.stream("dead", { codec: text });
    await dead.create();
    const settings = { deadLetterStream: "dead", deliveriesMax: 5, timeoutMs: isLong ? 10_000 : 2_000 };
    await tailrace.services.push.setSubscription({
      name,
      streams: "orders/*",
      pull: true,
      order: PushOrder.STREAM,
      from: {},
      ...settings,
    });

    const urls = cluster.urls.join();
    const python = { NO_PROXY: "127.0.0.1", PYTHONDONTWRITEBYTECODE: "1", PYTHONPATH: path.join(source, "src") };
    const env = { ...process.env, ...python, TAILRACE_NODES: urls };
    const workers = [
      [...runtimeCommand("./support/pattern-worker", import.meta.url), urls],
      [tool("python"), fileURLToPath(new URL("./support/pattern_worker.py", import.meta.url)), urls],
      [go, "work", "orders/*", name],
    ].map((command) => new Supervised(() => new ServerProcess(command, { env, logFile })));
    const beginMs = Date.now();
    try {
      // An idle worker waits with one call, or eight in Python.
      await until(async () => ((await subscriptionAt(tailrace))?.waitingCalls ?? 0) >= 10);
      for (let round = 0; round <= rounds; round++) {
        const numbersOf = (at: number) =>
          [...Array(streams).keys()].filter((n) => Math.floor((n * rounds) / streams) === at);
        const appends = [
          ...numbersOf(round - 1)
            .filter(hasFourth)
            .map((number) => ({ number, values: ["d"] })),
          ...numbersOf(round).map((number) => ({ number, values: valuesOf(number) })),
        ];
        const fail = async () => {
          await workers[round % workers.length]?.process.end("SIGKILL");
          if (round % 2 === 0) return;
          let leader = "";
          await until(async () => {
            const { stream } = await whenAnswered(() => tailrace.services.streams.getStream({ name: "_consumers" }));
            leader = stream?.replicas?.leader ?? "";
            return leader !== "";
          });
          // The leader of `_consumers` hands out the leases. In one round, another node is killed.
          const node = cluster.nodes.find(({ id }) => (id === leader) === (round !== 3));
          assert.ok(node);
          await node.end("SIGKILL");
          await cluster.start([node.id]);
        };
        let failing: Promise<void> | undefined;
        await concurrently(appends, isLong ? 128 : 16, async (append) => {
          if (round < rounds && append === appends[appends.length >> 1]) failing = fail();
          await tailrace
            .stream(streamOf(append.number), { codec: text })
            .appendAll(append.values.map((value) => ({ value })));
        });
        await failing;
        if (isLong) console.log(`round ${round}: ${Date.now() - beginMs} ms, ${handledIn(logFile).distinct} done`);
      }
      const records = streams * 3 + streams / 10;
      for (let done = 0; done < records - 1;) {
        const before = done;
        await until(
          async () => {
            await new Promise((resolve) => setTimeout(resolve, isLong ? 3_000 : 100));
            done = handledIn(logFile).distinct;
            return done > before;
          },
          () => `${done} of ${records} records are done:\n${workers[0]?.process.output().slice(-3_000)}`,
        );
      }
      await until(async () => (await subscriptionAt(tailrace))?.lag === 0n);
    } finally {
      await Promise.all(workers.map((worker) => worker.end()));
    }

    const { byStream, byLanguage, distinct, repeats } = handledIn(logFile);
    for (let number = 0; number < streams; number++) {
      const expected = [...valuesOf(number), ...(hasFourth(number) ? ["d"] : [])].filter((value) => value !== "poison");
      assert.deepEqual([number, ...(byStream.get(streamOf(number)) ?? [])], [number, ...expected]);
    }
    assert.deepEqual(Object.keys(byLanguage).sort(), ["Go", "Python", "TypeScript"]);
    const letters = new Set<string>();
    for await (const letter of dead.read()) letters.add(`${headerText(letter, "tailrace-stream")} ${letter.value}`);
    assert.deepEqual([...letters], [`${streamOf(poisoned)} poison`]);
    const starts = workers.map((worker) => worker.starts);
    console.log(JSON.stringify({ streams, distinct, repeats, byLanguage, starts, tookMs: Date.now() - beginMs }));
  });
});

/** For each stream, its values in the order in which they were first handled. */
function handledIn(logFile: string) {
  const byStream = new Map<string, Set<string>>();
  const byLanguage: Record<string, number> = {};
  let [distinct, repeats] = [0, 0];
  const lines = fs.readFileSync(logFile, "utf8").matchAll(/^(orders\/\d+) \d+ (\w+)(?: (\w+))?\n/gm);
  for (const [, stream = "", value = "", language = "Go"] of lines) {
    const values = byStream.get(stream) ?? new Set();
    if (values.has(value)) repeats += 1;
    else distinct += 1;
    byStream.set(stream, values.add(value));
    byLanguage[language] = (byLanguage[language] ?? 0) + 1;
  }
  return { byStream, byLanguage, distinct, repeats };
}

test("a worker leaves a frozen node before its calls time out", { timeout: 120_000 }, async () => {
  await withCluster({ nodes: 3 }, async (cluster) => {
    const [frozen, ...others] = cluster.nodes;
    assert.ok(frozen);
    await using producer = connect(
      others.map(({ url }) => url),
      { picker: "configured" },
    );
    await using tailrace = connect(cluster.urls, { picker: "configured" });
    const seen = new Set<string>();
    const handle = ({ stream }: { stream: string }) => {
      if (seen.add(stream).size === 1) frozen.pause();
    };
    const working = tailrace.work("orders/*", name, handle, { order: "stream", concurrency: 1, leaseMs: 600_000 });
    await until(() => subscriptionAt(producer).then(Boolean, () => false));
    await producer.stream("orders/1").append(Uint8Array.of(1));
    await until(() => seen.size === 1);
    const frozenAtMs = Date.now();
    await producer.stream("orders/2").append(Uint8Array.of(2));
    await until(() => seen.size === 2);
    assert.ok(Date.now() - frozenAtMs < silenceMaxMs - 1_000, `${Date.now() - frozenAtMs} ms`);
    await until(async () => (await subscriptionAt(producer))?.lag === 0n);
    await tailrace.close();
    await working;
  });
});
