/** Writers and their timeouts on three nodes: the client, REST, the command line and workerd. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { startCli } from "../support/cli.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { isLong } from "../support/long.ts";
import { until, waitMaxMs } from "../support/until.ts";
import { bundleWorker, startWorker } from "../support/workerd.ts";
import type { Answer } from "./support/counted-worker.ts";

const options = { timeout: 240_000 };
/** Beside other files, a writer may stall for seconds. */
const timeoutS = isLong ? 3 : 10;
let cluster: Cluster;
let tailrace: Tailrace;
let url: string;
before(async () => {
  cluster = await startCluster({ nodes: 3 });
  url = cluster.node(0).url;
  tailrace = connect(cluster.urls);
  await tailrace.services.streams.setDefaults({ prefix: "timed/", settings: { writerTimeoutS: BigInt(timeoutS) } });
}, options);
after(async () => {
  await tailrace.close();
  await cluster.close();
});
const folder = temporaryFolder();

const streamOf = (name: string, settings = {}) => tailrace.stream(name, { codec: text, ...settings });
const post = (path: string, body = "") => fetch(`${url}/v1/${path}`, { method: "POST", body });
const reaches = (name: string, records: number, reason?: string) =>
  until(async () => {
    const described = await streamOf(name).describe();
    return described?.nextOffset === records && described.closeReason === reason;
  });

test(
  "thinking writers keep their streams open, and those of a process that has exited are abandoned",
  options,
  async () => {
    const watched = streamOf("timed/watched").writable();
    const { signal } = watched;
    const writers = [
      watched,
      streamOf("timed/plain").writable(),
      streamOf("own", { writerTimeoutMs: timeoutS * 1_000 }).writable(),
    ];
    const names = ["timed/watched", "timed/plain", "own", "piped"];
    const cli = startCli(url, ["append", "piped", "--writer-timeout", `${timeoutS}s`, "--close"]);
    for (const name of names) await reaches(name, 0);
    assert.ok((await post(`streams/silent/records?writer_timeout=${timeoutS + 2}s`, "a")).ok);
    assert.ok((await post("forks?source=silent&name=fork")).ok);
    const script = `const { connect } = await import("${new URL("../../src/client/index.ts", import.meta.url)}");
    const writable = connect("${url}").stream("timed/exited").writable();
    writable.signal.throwIfAborted();
    await writable.getWriter().write(new Uint8Array(1));
    setTimeout(() => {}, 1_000);`;
    await promisify(execFile)(process.execPath, ["-e", script], { timeout: waitMaxMs });
    await reaches("timed/exited", 1, "abandoned");
    await reaches("silent", 1, "abandoned");
    await cli.write(Buffer.from("a\n"));
    cli.closeInput();
    for (const writer of writers.map((each) => each.getWriter()))
      await Promise.all([writer.write("a"), writer.close()]);
    for (const name of names) await reaches(name, 1, "done");
    const { writerTimeoutMs } = (await streamOf("fork").describe())?.settings ?? assert.fail();
    assert.deepEqual([(await cli.ended).code, signal.aborted, writerTimeoutMs], [0, false, undefined]);
  },
);

test("the signal reports a close and a deletion through every node, with or without a timeout", options, async () => {
  const cases = cluster.urls.flatMap((address) =>
    ["timed/closed", "timed/deleted", "closed", "deleted"].map((name) => ({ address, name })),
  );
  const names = new Set(cases.map(({ name }) => name));
  for (const name of names) await streamOf(name, { replicationFactor: 1 }).create();
  const clients = cases.map(({ address, name }) => ({ name, client: connect(address, { picker: "configured" }) }));
  const writers = clients.map(({ client, name }) => client.stream(name, { codec: text }).writable());
  const signals = writers.map(({ signal }) => signal);
  for (const writer of writers) await writer.getWriter().write("a");
  for (const name of names) await reaches(name, 3);
  const kept = await post("keep-alive?stream=timed/closed&wait_ms=30000");
  assert.equal((await kept.json()).writerTimeoutS, timeoutS);
  for (const name of names)
    await (name.endsWith("closed") ? streamOf(name).close({ reason: "stopped" }) : streamOf(name).delete());
  await until(() => signals.every(({ aborted }) => aborted));
  assert.deepEqual(
    signals.map(({ reason }) => reason.reason),
    cases.map(({ name }) => (name.endsWith("closed") ? "STREAM_CLOSED" : "STREAM_NOT_FOUND")),
  );
  assert.match(await (await post("keep-alive?stream=timed/closed")).text(), /closed as stopped/);
  assert.equal((await post("keep-alive?stream=deleted")).status, 404);
  for (const { client } of clients) await client.close();
});

test(
  "an aborted or failed writer closes its stream as failed, unless it has no timeout or another writer",
  options,
  async () => {
    for (const name of ["timed/aborted", "aborted"]) {
      const writer = streamOf(name).writable({ batchIntervalMs: 3_600_000 }).getWriter();
      await writer.write("a");
      await reaches(name, 1);
      await writer.write("b");
      await writer.abort();
    }
    await streamOf("timed/empty").writable().abort();
    const settings = { writerTimeoutMs: 3_600_000, recordMaxBytes: 10 };
    await streamOf("taken", settings).append("a");
    for (const [name, value, reason] of [
      ["taken", "b", "OFFSET_TAKEN"],
      ["large", "b".repeat(20), "LIMIT"],
    ] as const) {
      const writable = streamOf(name, settings).writable({ expectedOffset: 0 });
      const writer = writable.getWriter();
      await writer.write(value);
      await assert.rejects(writer.closed, { reason });
      assert.equal(writable.signal.reason.reason, reason);
    }
    await reaches("timed/aborted", 2, "failed");
    for (const name of ["timed/empty", "large"]) await reaches(name, 0, "failed");
    for (const name of ["aborted", "taken"]) await streamOf(name).append("open");
  },
);

test("in workerd an answer fits the free plan's subrequests, and running out fails at once", options, async () => {
  const script = bundleWorker(new URL("support/counted-worker.ts", import.meta.url));
  const worker = await startWorker({ folder, script });
  const write = async (answer: Omit<Answer, "url">): Promise<{ calls: string[]; error?: string }> =>
    await (await fetch(worker.url, { method: "POST", body: JSON.stringify({ url, ...answer }) })).json();
  try {
    // The model needs a subrequest too.
    const free = await write({
      name: "free",
      tokens: 400,
      tokenMs: isLong ? 300 : 5,
      subrequestsMax: isLong ? 49 : 20,
    });
    console.log(`${free.calls.length} subrequests`);
    assert.equal(free.error, undefined, free.calls.join());
    await reaches("free", 400, "done");
    const eager = await write({ name: "eager", tokens: 4_000, tokenMs: 5, subrequestsMax: 20, batchIntervalMs: 0 });
    assert.match(eager.error ?? "", /too many subrequests: raise the writer's batchIntervalMs/);
    assert.ok(eager.calls.length < 26, eager.calls.join());
  } finally {
    await worker.end("SIGKILL");
  }
});

if (isLong) {
  test("a thinking writer outlives a paused and a killed leader", options, async () => {
    const writable = streamOf("timed/moved").writable();
    const { signal } = writable;
    await reaches("timed/moved", 0);
    for (const fault of ["SIGSTOP", "SIGKILL"] as const) {
      // This timeout is longer than the grace period of a new leader.
      await streamOf(fault, { writerTimeoutMs: 15_000 }).append("a");
      const leader = await cluster.leaderOf("timed/moved");
      await using other = connect(
        cluster.others(leader).map((node) => node.url),
        { picker: "configured" },
      );
      if (fault === "SIGSTOP") leader.pause();
      else await leader.end(fault);
      await until(async () => (await other.stream(fault).describe())?.closeReason === "abandoned");
      if (fault === "SIGSTOP") leader.resume();
    }
    assert.equal(signal.aborted, false);
    await writable.close();
    await reaches("timed/moved", 0, "done");
  });
}
