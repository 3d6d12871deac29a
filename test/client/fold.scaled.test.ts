/** `fold` against processes: a restored node, an older node, and a cluster. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect, type Fold, type Folded, type FoldOptions, type Stream, text } from "../../src/client/index.ts";
import { archiveArgs } from "../support/archived-streams.ts";
import { filesIn } from "../support/backups.ts";
import { startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { JsonRpcs } from "../support/fork-cases.ts";
import { longTest } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { needsRelease, thirdReleasedCommit } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { until } from "../support/until.ts";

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

interface Restored {
  readonly stream: Stream<string>;
  readonly folds: AsyncGenerator<Folded<string>, void>[];
  readonly rpcs: JsonRpcs;
  restart(meanwhile?: (folder: string) => void): Promise<void>;
}

/** Two folds have applied "a" and "b". Then the node is restored to "a", and starts with `extraArgs`. */
async function restoredUnderFolds(extraArgs: string[], check: (scene: Restored) => Promise<void>) {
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
    const initials: FoldOptions<string, string> = {
      ...joined,
      apply: (all, { value }) => all + value[0],
      follow: true,
    };
    const [beforeTail, beforeRead] = [stream.fold(initials), stream.fold(initials)];
    await next(beforeTail);
    await stream.append("b");
    assert.deepEqual([(await next(beforeTail)).state, (await next(beforeRead)).state], ["ab", "ab"]);

    const restart = async (meanwhile?: (folder: string) => void) => {
      await node.end("SIGTERM");
      meanwhile?.(copy);
      node = await startNode({ data: copy, args: [...args, ...extraArgs] });
    };
    await restart();
    await check({ stream, folds: [beforeTail, beforeRead], rpcs: new JsonRpcs(() => node.url), restart });
  } finally {
    await node.end("SIGKILL");
  }
}

test("a fold drops lost records if a restored stream is trimmed exactly to its position", { timeout }, () =>
  restoredUnderFolds([], async ({ stream, folds }) => {
    for (const value of "xy") {
      await stream.append(value);
      const { state, position } = await next(stream.fold(joined));
      await stream.saveSnapshot(state, { position, codec: text, trim: true });
    }
    for (const fold of folds) assert.equal((await next(fold)).state, "axy");
  }),
);

const archive = temporaryFolder();

longTest("a fold drops lost records if a restored stream is evicted exactly to its position", { timeout }, () =>
  restoredUnderFolds(archiveArgs(archive), async ({ stream, folds, rpcs, restart }) => {
    const settings = { segmentMaxBytes: 1 << 20, localRetentionBytes: 1 << 20 };
    await rpcs.call("StreamService/UpdateStream", { name: "s", settings });
    await stream.append("x".repeat((1 << 20) - 100));
    await stream.append("y".repeat((1 << 20) - 100));
    await until(async () => (await rpcs.get("s")).stream.archive?.localStart === "2");
    const read = { stream: "s", start: { offset: 2 }, previousDigest: btoa("12345678") };
    assert.match((await rpcs.call("LogService/Read", read)).message, /different record/);
    for (const fold of folds) assert.equal((await next(fold)).state, "axy");
    // Later checkpoints keep the digest, so the check needs no archive.
    await rpcs.call("StreamService/UpdateStream", { name: "s", settings: { localRetentionBytes: 1 << 30 } });
    for (const value of "zz") await stream.append(value.repeat((1 << 20) - 100));
    await restart(() => fs.rmSync(path.join(archive, "archive"), { recursive: true }));
    assert.match((await rpcs.call("LogService/Read", read)).message, /different record/);
  }),
);

test("a fold fails if corruption hides whether its records were lost", { timeout }, () =>
  restoredUnderFolds([], async ({ stream, folds, rpcs, restart }) => {
    await rpcs.call("StreamService/UpdateStream", { name: "s", settings: { segmentMaxBytes: 1 << 20 } });
    for (const value of "xyz") await stream.append(value.repeat((1 << 20) - 100));
    await restart((folder) => {
      for (const file of filesIn(path.join(folder, "groups"))) {
        const bytes = fs.readFileSync(file);
        const at = bytes.indexOf("x".repeat(100));
        if (at >= 0) fs.writeFileSync(file, bytes.fill(0, at, at + 1));
      }
    });
    for (const fold of folds) await assert.rejects(next(fold), { reason: "DAMAGED" });
  }),
);

test("a fold replays at a node without snapshots", { timeout, ...needsRelease(thirdReleasedCommit) }, async () => {
  const node = await startNode({
    data: temporaryFolder(),
    program: releasedProgram(thirdReleasedCommit),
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
