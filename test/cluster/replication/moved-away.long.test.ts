/**
 * Streams are moved away from a node and back. The node deletes its copies, and later gets them again as new replicas.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { atOffset } from "../../../src/client/read/reader.ts";
import { runCli } from "../../support/cli.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { chooseSeed, seeded } from "../../support/seeded.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed, finalLog, judge } from "../support/judge.ts";
import { Load } from "../support/load.ts";
import { lead, votesIn } from "../support/servers.ts";
import { backMaxMs, passed } from "../support/under-load.ts";

/** Each batch of `large` is written directly to a segment. The batches of `history` stay in the journal. */
const [large, history] = ["large", "history"];
const batches = 6;
const valueBytes = 400_000;
const changeMaxMs = 30_000;
/** Voters change one at a time, and a log is deleted a few seconds after that. */
const moveMaxMs = 90_000;

test("a node frees the space of streams that move away, and gets them back as a new replica", {
  timeout: 300_000,
}, async () => {
  await withCluster({ nodes: 4 }, async (cluster) => {
    const { nodes } = cluster;
    const random = seeded(chooseSeed("moved away"), 16);
    const load = await Load.start({ nodes, stream: history, random, replicationFactor: 3 });
    try {
      await moveAndBack(cluster, load);
      await judge(load, nodes, history);
    } finally {
      load.abandon();
    }
    await agreed(nodes, large);
    // The node's own copy is identical to the others. The node serves that copy while no other node responds.
    const away = await holderOfBoth(nodes);
    // As the leader, the node knows that the whole log is committed. A follower may not know yet when the others die.
    for (const stream of [large, history]) await lead(away, stream);
    const before = await Promise.all([large, history].map((stream) => finalLog(away, stream)));
    await Promise.all(cluster.others(away).map((node) => node.end("SIGKILL")));
    const ownCopy = await Promise.all([large, history].map((stream) => finalLog(away, stream)));
    // The batch that begins the node's term may have been committed in between.
    const common = ownCopy.map((log, at) => log.slice(0, before[at]?.length));
    assert.deepEqual(common, before);
    assert.doesNotMatch(away.output, /is corrupt/);
  });
});

async function moveAndBack({ nodes }: Cluster, load: Load): Promise<void> {
  const [first] = nodes;
  assert.ok(first);
  await append(first);
  await agreed(nodes, large);
  const away = await holderOfBoth(nodes);
  const [asked, instead] = nodes.filter((node) => node !== away);
  assert.ok(asked && instead);
  await until(() => bytesIn(away) > batches * valueBytes);
  await withReaders(away, async (readers) => {
    await change(asked, "remove", away);
    for (const stream of [large, history]) {
      await until(() =>
        away.output.includes(`\\"${stream}\\" was moved to other nodes: the copy on this node was removed`),
      );
    }
    assert.ok(bytesIn(away) < valueBytes, `${bytesIn(away)} bytes are left`);
    await load.nextAck(backMaxMs);
    await readers.progress();
  });
  // After a restart, the node holds neither stream, and doesn't fetch them again.
  const outputLength = away.output.length;
  await away.end("SIGKILL");
  away.start();
  await away.ready();
  assert.deepEqual(await finalLog(away, large), await finalLog(asked, large));
  await withReaders(away, async (readers) => {
    await change(asked, "add", away);
    await change(asked, "remove", instead);
    await until(() => votesInBoth(away));
    await load.nextAck(backMaxMs);
    await readers.progress();
  });
  assert.doesNotMatch(away.output.slice(outputLength), /was moved to other nodes/);
}

/** One client reads all of `large` repeatedly at a node, and another tails both streams there. */
class Readers {
  readonly failed: string[] = [];
  readonly #ending = new AbortController();
  readonly #connection: ReturnType<typeof connectTo>;
  readonly #running: Promise<void>;
  #reads = 0;
  #nextOffset = 0;

  constructor({ url }: ClusterNode) {
    this.#connection = connectTo(url);
    this.#running = Promise.all([this.#loop(this.#read), this.#loop(this.#follow)]).then(() => {});
  }

  /** Waits until both readers have made progress, or one has failed. */
  async progress(): Promise<void> {
    const [reads, nextOffset] = [this.#reads, this.#nextOffset];
    await until(() => this.failed.length > 0 || (this.#reads > reads && this.#nextOffset > nextOffset));
  }

  async end(): Promise<void> {
    this.#ending.abort();
    await this.#running;
    this.#connection.close();
  }

  async #loop(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const { signal } = this.#ending;
    try {
      while (!signal.aborted) await work.call(this, signal);
    } catch (error) {
      if (!signal.aborted) this.failed.push(String(error));
    }
  }

  async #read(signal: AbortSignal): Promise<void> {
    const { log } = this.#connection.client;
    const answer = await log.read({ stream: large, start: { at: atOffset(batches - 1) } }, { signal });
    assert.deepEqual([answer.batches.length, Number(answer.highWatermark)], [1, batches]);
    this.#reads += 1;
    await passed(20);
  }

  async #follow(signal: AbortSignal): Promise<void> {
    const streams = [history, large].map((stream) => ({ stream, start: { at: atOffset(0) } }));
    const nextOffsets = [0, 0];
    for await (const { stream, frame } of this.#connection.client.log.tail({ streams }, { signal })) {
      assert.notEqual(frame.case, "end");
      if (frame.case !== "batch") continue;
      const { startOffset, recordCount } = frame.value;
      assert.equal(Number(startOffset), nextOffsets[stream]);
      nextOffsets[stream] = Number(startOffset) + recordCount;
      [this.#nextOffset = 0] = nextOffsets;
    }
  }
}

/** Runs `work` while readers read at a node, and asserts that none of them fails. */
async function withReaders(node: ClusterNode, work: (readers: Readers) => Promise<void>): Promise<void> {
  const readers = new Readers(node);
  try {
    await work(readers);
    assert.deepEqual(readers.failed, []);
  } finally {
    await readers.end();
  }
}

async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  const begin = performance.now();
  while (!(await holds())) {
    assert.ok(performance.now() - begin < moveMaxMs, `timed out waiting for: ${holds}`);
    await passed(50);
  }
}

/** A node that votes in both streams. */
async function holderOfBoth(nodes: readonly ClusterNode[]): Promise<ClusterNode> {
  let found: ClusterNode | undefined;
  await until(async () => {
    for (const node of nodes) if (await votesInBoth(node)) found ??= node;
    return found !== undefined;
  });
  assert.ok(found);
  return found;
}

async function votesInBoth(node: ClusterNode): Promise<boolean> {
  return (await votesIn(node, large)) && (await votesIn(node, history));
}

async function append({ url }: ClusterNode): Promise<void> {
  const { client, close } = connectTo(url);
  try {
    await client.streams.createStream({ name: large, settings: { replicationFactor: 3n } });
    for (let i = 0; i < batches; i++) {
      await client.log.append({ stream: large, records: [{ value: new Uint8Array(valueBytes).fill(i) }] });
    }
  } finally {
    close();
  }
}

/** Bytes of the segments of all groups. */
function bytesIn({ data }: ClusterNode): number {
  const groups = path.join(data, "groups");
  return fs
    .readdirSync(groups, { recursive: true, encoding: "utf8" })
    .filter((file) => file.endsWith(".log"))
    .reduce((sum, file) => sum + (fs.statSync(path.join(groups, file), { throwIfNoEntry: false })?.size ?? 0), 0);
}

/** Adds or removes a voter. Retries, because a node that has just started may not know the leader yet. */
async function change(asked: ClusterNode, what: "add" | "remove", node: ClusterNode): Promise<void> {
  const begin = performance.now();
  for (;;) {
    const { code, stderr } = await runCli(asked.url, ["cluster", what, node.id]);
    if (code === 0) return;
    assert.match(stderr, /Try again|by itself as soon as/);
    assert.ok(performance.now() - begin < changeMaxMs, stderr);
    await passed(500);
  }
}
