/** Forks on a standalone node whose copy is interrupted. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { backUp, backupScene, namesOf } from "../support/backups.ts";
import { JsonRpcs } from "../support/fork-cases.ts";
import { SlowFork, storedBytesAt } from "../support/slow-fork.ts";
import { until } from "../support/until.ts";

const { newPath, start, restored } = backupScene();
const options = { timeout: 300_000 };
/** With this limit, a copy of 100 records takes over six minutes. */
const throttled = ["--client-appends-max-bytes-per-s", "1KiB"];

/** A node with a source of 100 records. */
async function withSource(args: string[] = []) {
  const data = newPath();
  let node = await start(data);
  const rpcs = new JsonRpcs(() => node.url);
  const slow = new SlowFork(rpcs, 100);
  const restart = async (newArgs: string[] = []) => {
    await node.end("SIGKILL");
    node = await start(data, newArgs);
  };
  await slow.createSource();
  if (args.length > 0) await restart(args);
  return { rpcs, slow, restart, url: () => node.url };
}

test("kill -9 during the copy leaves a whole fork or none, and a retry completes it", options, async () => {
  const { rpcs, slow, restart, url } = await withSource();
  for (const share of [0, 0.5, 1]) {
    const name = `fork-${share}`;
    const { answer } = await slow.begin(url(), slow.request(name), share);
    await restart();
    if (!(await slow.exists(name))) assert.equal(await answer, undefined);
    assert.equal((await rpcs.fork(slow.request(name))).endOffset, "100");
    assert.equal(await slow.exists(name), true);
  }
});

test("a half-made fork is invisible, and after a crash it is deleted without a client", options, async () => {
  const { rpcs, slow, restart, url } = await withSource(throttled);
  const client = connect(url());
  const stop = new AbortController();
  const watched: string[] = [];
  const watching = (async () => {
    for await (const { changes } of client.services.streams.watch({}, { signal: stop.signal }))
      watched.push(...changes.map(({ name }) => name));
  })().catch(() => {});
  await until(() => watched.length === 1);
  /** The system streams grow with time, so they are subtracted too. */
  const hiddenBytes = async (...forks: string[]) => {
    let bytes = await storedBytesAt(url());
    for (const name of ["_meta", "_audit", "source", ...forks])
      bytes -= Number((await rpcs.get(name)).stream?.storedBytes ?? 0);
    return bytes;
  };
  await slow.begin(url(), slow.request("fork"), 0.005);
  await until(async () => (await hiddenBytes()) > 4_000);

  const place = newPath();
  const attempts = [
    await rpcs.get("fork"),
    await rpcs.once("LogService/Read", { stream: "fork" }),
    await rpcs.once("StreamService/DeleteStream", { name: "fork" }),
    await rpcs.once("StreamService/ForkStream", { name: "other", source: "fork" }),
    await rpcs.once("StreamService/CreateStream", { name: "fork" }),
    await rpcs.once("StreamService/ForkStream", { name: "fork", source: "source", endOffset: 1 }),
  ];
  assert.deepEqual(
    attempts.map(({ code }) => code),
    [...Array(4).fill("not_found"), "unavailable", "unavailable"],
  );
  await rpcs.fork({ name: "empty", source: "source", endOffset: 0 });
  await until(() => watched.includes("empty"));
  assert.deepEqual(
    [watched, await namesOf(client)],
    [
      ["source", "empty"],
      ["empty", "source"],
    ],
  );
  await backUp({ url: url() }, place);
  stop.abort();
  await watching;
  await client.close();

  await restart();
  const append = { stream: "fork", records: [{}] };
  assert.match((await rpcs.once("LogService/Append", append)).message, /a fork of this name is being made/);
  const copy = await restored(place);
  assert.deepEqual(await namesOf(copy), ["empty", "source"]);
  await copy.close();
  await until(async () => (await hiddenBytes("empty")) === 0);
  assert.equal((await rpcs.call("LogService/Append", append)).nextOffset, "1");
});

test("a copy whose source is trimmed or deleted fails, and frees the name", options, async () => {
  const { rpcs, slow, url } = await withSource(["--client-appends-max-bytes-per-s", "4KiB"]);
  const interruptions = [
    ["StreamService/TrimStream", { name: "source", logStart: 50 }, "out_of_range"],
    ["StreamService/DeleteStream", { name: "source" }, "not_found"],
  ] as const;
  for (const [rpc, request, code] of interruptions) {
    const { answer } = await slow.begin(url(), slow.request(code), 0.005);
    await rpcs.call(rpc, request);
    assert.equal((await answer).code, code);
    assert.equal((await rpcs.once("StreamService/CreateStream", { name: code })).created, true);
  }
});
