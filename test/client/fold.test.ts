/** `fold` against processes: a restored node, an older node, and a cluster. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect, type Fold, text } from "../../src/client/index.ts";
import { startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { needsRelease, thirdReleasedCommit, unpackReleased } from "../support/released.ts";

const timeout = 120_000;
const joined: Fold<string, string> = { initial: "", apply: (all, { value }) => all + value, codec: text };
const next = async <T>(states: AsyncGenerator<T, void>) => (await states.next()).value ?? assert.fail("it has ended");

test("a fold starts again after a restore, whether the history is shorter or different", { timeout }, async () => {
  const [data, copy] = [temporaryFolder(), temporaryFolder()];
  let node = await startNode({ data });
  const args = ["--listen", new URL(node.url).host];
  try {
    await using tailrace = connect(node.url);
    const stream = tailrace.stream("s", { codec: text });
    await stream.append("a");
    await node.end("SIGTERM");
    fs.cpSync(data, copy, { recursive: true });
    node = await startNode({ data, args });
    await stream.append("b");
    await stream.saveSnapshot("ab", { position: (await next(stream.fold(joined))).position, codec: text });
    await stream.append("c");
    const [early, late] = [stream.fold({ ...joined, follow: true }), stream.fold({ ...joined, follow: true })];
    assert.deepEqual([(await next(early)).state, (await next(late)).state], ["abc", "abc"]);

    await node.end("SIGKILL");
    node = await startNode({ data: copy, args });
    assert.equal((await next(early)).state, "a");
    for (const value of "xyz") await stream.append(value);
    assert.deepEqual([(await next(early)).state, (await next(late)).state], ["axyz", "axyz"]);
  } finally {
    await node.end("SIGKILL");
  }
});

test("a fold drops lost records if a restored stream is trimmed exactly to its position", { timeout }, async () => {
  const [data, copy] = [temporaryFolder(), temporaryFolder()];
  let node = await startNode({ data });
  const args = ["--listen", new URL(node.url).host];
  try {
    await using tailrace = connect(node.url);
    const stream = tailrace.stream("s", { codec: text });
    await stream.append("a");
    await node.end("SIGTERM");
    fs.cpSync(data, copy, { recursive: true });
    node = await startNode({ data, args });
    const beforeTail = stream.fold({ ...joined, follow: true });
    const beforeRead = stream.fold({ ...joined, follow: true });
    await next(beforeTail);
    await stream.append("b");
    assert.deepEqual([(await next(beforeTail)).state, (await next(beforeRead)).state], ["ab", "ab"]);

    await node.end("SIGKILL");
    node = await startNode({ data: copy, args });
    for (const value of "xy") {
      await stream.append(value);
      const { state, position } = await next(stream.fold(joined));
      await stream.saveSnapshot(state, { position, codec: text, trim: true });
    }
    assert.deepEqual([(await next(beforeTail)).state, (await next(beforeRead)).state], ["axy", "axy"]);
  } finally {
    await node.end("SIGKILL");
  }
});

test("a fold replays at a node without snapshots", { timeout, ...needsRelease(thirdReleasedCommit) }, async () => {
  const sources = temporaryFolder();
  unpackReleased(sources, thirdReleasedCommit);
  const node = await startNode({
    data: temporaryFolder(),
    program: [process.execPath, path.join(sources, "src/cli/main.ts")],
  });
  try {
    await using tailrace = connect(node.url);
    const stream = tailrace.stream("s", { codec: text });
    await stream.appendAll([{ value: "a" }, { value: "b" }]);
    await using reader = connect(node.url);
    const { state, position } = await next(reader.stream("s", { codec: text }).fold(joined));
    assert.deepEqual([state, reader.connection.state], ["ab", "online"]);
    await assert.rejects(stream.saveSnapshot(state, { position, codec: text }), /SetSnapshot/);
    await stream.trim(1);
    await assert.rejects(next(stream.fold(joined)), { reason: "BELOW_LOG_START" });
  } finally {
    await node.end("SIGKILL");
  }
});

test("a fold in a cluster includes the client's own appends", { timeout }, async () => {
  await using cluster = await startCluster({ nodes: 3 });
  await using tailrace = connect(cluster.urls);
  const stream = tailrace.stream("s", { codec: text });
  for (let count = 1; count <= 30; count++) {
    await stream.append("x");
    const { state, position } = await next(stream.fold(joined));
    assert.equal(state.length, count);
    await stream.saveSnapshot(state, { position, codec: text, trim: true });
  }
});
