/** Readers don't notice corruption that another replica can repair. Nothing here retries a failed read. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { connect, text } from "../../../src/client/index.ts";
import { segmentsOf } from "../../offline/folders.ts";
import { runCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { EventReader } from "../../support/events.ts";
import { variantsOf } from "../../support/long.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { shareCluster, withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { votesIn } from "../support/servers.ts";
import {
  assertValues,
  changeBatch,
  fillStream,
  flipBit,
  readByRest,
  storedBatch,
  values,
} from "../support/stored-batches.ts";

/** Without the scrub, the readers are the first to meet the corruption. */
const cluster = { nodes: 3, args: ["--scrub-bytes-per-s", "none"] };
const withSharedCluster = shareCluster(cluster);
const timeout = 240_000;
const hasStrace = unless(
  spawnSync("strace", ["-qq", "-o", "/dev/null", "true"]).status === 0,
  "strace can't attach here, and nothing else makes a disk fail",
);

const readers: Record<string, (url: string, stream: string) => Promise<unknown[]>> = {
  rest: readByRest,
  time: (url, stream) => readByRest(url, stream, "2020-01-01T00:00:00Z"),
  events: async (url, stream) => {
    const reader = await EventReader.open(`${url}/v1/streams/${stream}/records?from=0&follow=true`);
    await until(() => reader.values.length === values.length || reader.hasEnded);
    await reader.close();
    return reader.values;
  },
  tail: async (url, stream) => {
    const { client, close } = connectTo(url);
    const streams = [{ stream, start: { at: { case: "offset", value: 0n } }, endOffset: 10n }] as const;
    const read: string[] = [];
    try {
      for await (const { frame } of client.log.tail({ streams: [...streams] })) {
        if (frame.case === "batch") read.push(...frame.value.records.map(({ value }) => Buffer.from(value).toString()));
      }
    } finally {
      close();
    }
    return read;
  },
  group: async (url, stream) => {
    const { client, close } = connectTo(url);
    const read: string[] = [];
    try {
      while (read.length < values.length) {
        const { records } = await client.consumers.receiveRecords({ stream, group: "g", leaseMs: 600_000 });
        read.push(...records.map(({ record }) => Buffer.from(record?.value ?? []).toString()));
      }
    } finally {
      close();
    }
    return read;
  },
  client: async (url, stream) => {
    await using client = connect(url);
    const read: string[] = [];
    for await (const { value } of client.stream(stream, { codec: text }).read()) read.push(value);
    return read;
  },
  command: async (url, stream) => {
    const { code, stdout, stderr } = await runCli(url, ["read", stream]);
    assert.equal(code, 0, stderr);
    return stdout.toString().trimEnd().split("\n");
  },
};

/** Corrupts a different batch on each node, so that it doesn't matter which of them serves a read. */
async function corruptEach(nodes: readonly ClusterNode[], id: number): Promise<void> {
  for (const [i, { data }] of nodes.entries()) await changeBatch(data, { id, offset: 3 * i }, flipBit);
}

/** Runs `work` while these system calls of a process fail with EIO on one file, as on a bad sector. */
async function whileFailing(
  { pid, file, calls }: { pid: number; file: string; calls: string },
  work: () => Promise<void>,
): Promise<void> {
  const inject = ["-P", file, "-e", `trace=${calls}`, "-e", `inject=${calls}:error=EIO`];
  const strace = new ServerProcess(["strace", "-f", "-p", `${pid}`, ...inject]);
  try {
    await strace.until("it was attached", () => /attached/.exec(strace.output()) ?? undefined);
    await work();
  } finally {
    await strace.end("SIGKILL");
  }
}

test("readers get all records from a node whose disk can't read a segment, and the replica is rebuilt", {
  timeout,
  ...hasStrace,
}, async () => {
  await withSharedCluster(async ({ nodes }) => {
    const [, node] = nodes;
    assert.ok(node);
    const id = await fillStream(node.url, "unreadable");
    await until(() => storedBatch(node.data, id, values.length - 1) !== undefined);
    const file = path.join(node.data, segmentsOf(node.data, id)[1] ?? "");
    await whileFailing({ pid: node.pid, file, calls: "pread64,pwrite64,pwritev" }, async () => {
      assertValues(await readByRest(node.url, "unreadable"), "before the rebuild");
      await until(() => /can't be read: the disk reports EIO.*copying it again/s.test(node.output));
      await until(() => votesIn(node, "unreadable"));
      assertValues(await readByRest(node.url, "unreadable"), "after the rebuild");
    });
  });
});

test("a batch that the disk can't read from the journal counts as corrupt", { timeout, ...hasStrace }, async () => {
  await withCluster({ ...cluster, nodes: 1 }, async ({ nodes: [node] }) => {
    assert.ok(node);
    const records = `${node.url}/v1/streams/orders/records`;
    assert.ok((await fetch(records, { method: "POST", body: "journaled" })).ok);
    // After a restart, the node has no batch in memory.
    await node.end("SIGTERM");
    node.start();
    await node.ready();
    await whileFailing({ pid: node.pid, file: path.join(node.data, "journal/0"), calls: "pread64" }, async () => {
      assert.match(await (await fetch(records)).text(), /DAMAGED.*journal\/0 can't be read: the disk reports EIO/);
    });
  });
});

test("readers get all records from a node with a flipped bit in its journal, and the replica is rebuilt", {
  timeout,
}, async () => {
  await withSharedCluster(async ({ nodes }) => {
    const [, , node] = nodes;
    assert.ok(node);
    const records = () => `${node.url}/v1/streams/orders/records`;
    const read = async () => await (await fetch(`${records()}?format=text&consistency=linearizable`)).text();
    for (const body of ["first", "journaled", "last"]) assert.ok((await fetch(records(), { method: "POST", body })).ok);
    await agreed(nodes, "orders");
    // After a restart, the node has no batch in memory.
    await node.end("SIGTERM");
    const file = path.join(node.data, "journal/0");
    const handle = fs.openSync(file, "r+");
    fs.writeSync(handle, "J", fs.readFileSync(file).lastIndexOf("journaled"));
    fs.closeSync(handle);
    node.start();
    await node.ready();

    const early = await read();
    assert.ok(early.startsWith("first\n") && "first\njournaled\nlast\n".startsWith(early), early);
    assert.equal(await (await fetch(`${records()}?format=text&from=1`)).text(), "journaled\nlast\n");
    await until(() => /copying it again/.test(node.output));
    await until(() => votesIn(node, "orders"));
    assert.equal(await read(), "first\njournaled\nlast\n");
  });
});

// This test is the last on the shared cluster, because it leaves corrupt batches that nobody has read.
test("every kind of reader gets all records from a node with a flipped bit, and so does a backup", {
  timeout,
}, async () => {
  await withSharedCluster(async ({ nodes }) => {
    const [first] = nodes;
    assert.ok(first);
    for (const [stream, read] of variantsOf(Object.entries(readers))) {
      await corruptEach(nodes, await fillStream(first.url, stream));
      assertValues(await read(first.url, stream), stream);
    }
    await corruptEach(nodes, await fillStream(first.url, "backed-up"));
    const place = path.join(temporaryFolder(), "backups");
    const { code, stderr } = await runCli(first.url, ["backup", place]);
    assert.equal(code, 0, stderr);
  });
});

test("a node without a copy serves a stream with corrupt replicas, and names corruption that none can repair", {
  timeout,
}, async () => {
  await withCluster({ ...cluster, nodes: 4 }, async ({ nodes }) => {
    const placed = async (stream: string) => {
      const id = await fillStream(nodes[0]?.url ?? "", stream, 3n);
      const holders = () => nodes.filter(({ data }) => storedBatch(data, id, values.length - 1) !== undefined);
      await until(() => holders().length === 3);
      const outsider = nodes.find((node) => !holders().includes(node));
      assert.ok(outsider);
      return { id, holders: holders(), outsider };
    };
    const repairable = await placed("repairable");
    await corruptEach(repairable.holders, repairable.id);
    assertValues(await readByRest(repairable.outsider.url, "repairable"), "through another node");

    const { id, holders, outsider } = await placed("lost");
    await readByRest(outsider.url, "lost");
    for (const { data } of holders) await changeBatch(data, { id, offset: 0 }, flipBit);
    const [holder, stopped] = holders;
    assert.ok(holder && stopped);
    for (const { url } of [outsider, holder]) {
      // On a busy machine, a replica may respond too late to be known as corrupt.
      let failure = "";
      await until(async () => {
        failure = await readByRest(url, "lost").then(() => "no error", String);
        return !failure.includes("503: ");
      });
      assert.match(failure, /500: .*is corrupt at byte \d+/);
    }
    // A replica that doesn't respond may be intact, so the client should try again.
    await stopped.end("SIGKILL");
    await assert.rejects(
      readByRest(holder.url, "lost"),
      /503: .*a replica is corrupt .*no node with an intact replica/,
    );
  });
});
