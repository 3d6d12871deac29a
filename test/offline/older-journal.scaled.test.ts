/**
 * A journal that was restored separately, or copied before the segments, causes no deletion. A repair keeps everything
 * in the segments.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { runCli } from "../support/cli.ts";
import { isLong } from "../support/long.ts";
import { RestartedNode, recordOf } from "../support/restarted-node.ts";
import { fingerprint, nowhere } from "./folders.ts";

const timeout = 120_000;

const cases = [
  {
    what: "a stream has grown since",
    grow: async (node: RestartedNode) => {
      for (let record = 0; record < 8; record++) await node.append("old", recordOf(record));
    },
  },
  {
    what: "a stream was created since",
    grow: async (node: RestartedNode) => {
      await node.createLarge("new", 8);
    },
  },
  {
    what: "it is from a killed node, and a stream was created since",
    signal: "SIGKILL" as const,
    grow: async (node: RestartedNode) => {
      await node.createLarge("new", 8);
    },
  },
  {
    what: "a stream was deleted and created again since",
    grow: async (node: RestartedNode) => {
      await node.client.streams.deleteStream({ name: "old" });
      await node.createLarge("old", 7);
    },
  },
  {
    what: "a stream was trimmed since",
    grow: async (node: RestartedNode) => {
      await node.trim("old", 6n);
      await node.createLarge("new", 8);
    },
  },
];

// The first two cases are the two ways in which a node detects an older journal.
for (const { what, signal = "SIGTERM", grow } of isLong ? cases : cases.slice(0, 2)) {
  test(`an older journal is not taken for the newest one: ${what}`, { timeout }, async () => {
    const node = new RestartedNode();
    await node.start();
    await node.createLarge("old", 8);
    const journal = path.join(node.data, "journal");
    await node.stop(signal);
    fs.cpSync(journal, `${node.data}-journal`, { recursive: true });
    await node.start();
    await grow(node);
    const { streams } = await node.client.streams.listStreams({});
    const grown = streams.map(({ name, highWatermark }) => `${name} ${highWatermark}`);
    await node.stop("SIGTERM");
    fs.rmSync(journal, { recursive: true });
    fs.renameSync(`${node.data}-journal`, journal);
    const groups = path.join(node.data, "groups");
    const before = fingerprint(groups);

    const started = await runCli(nowhere, ["serve", "--data", node.data, "--listen", "127.0.0.1:0"]);
    assert.equal(started.code, 1);
    assert.match(started.stderr, /The journal of the data folder is older than its streams: .*tailrace repair/);
    assert.deepEqual(fingerprint(groups), before);
    const verified = await runCli(nowhere, ["verify", node.data]);
    assert.equal(verified.code, 1);
    assert.match(verified.stdout.toString(), /^damage {2}journal, .*older than the streams/m);

    const repaired = await runCli(nowhere, ["repair", node.data, "--accept-loss"]);
    assert.equal(repaired.code, 0);
    assert.doesNotMatch(repaired.stdout.toString(), /will be empty/);
    await node.start();
    const left = (await node.client.streams.listStreams({})).streams;
    assert.deepEqual(
      left.map(({ name, highWatermark }) => `${name} ${highWatermark}`),
      grown,
    );
    const [logStart = 0n] = await node.ends("old");
    assert.equal(
      repaired.stdout.toString().includes(`offsets 0 to ${logStart - 1n} were trimmed, or are lost`),
      logStart > 0n,
    );
    assert.ok(logStart <= 6n && (await node.read("old", logStart)).nextOffset > logStart);
    await node.stop("SIGTERM");
  });
}
