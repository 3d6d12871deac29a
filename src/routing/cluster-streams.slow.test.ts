/**
 * The streams of a cluster, as reported by a node that lags behind the catalogue.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { unless } from "../../test/support/skip.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { until } from "../../test/support/until.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { metaName } from "../stream/meta-log.ts";
import { builtInSettings } from "../stream/settings.ts";
import { streamExists, streamNotFound, streamReplaced } from "../stream/stream-errors.ts";
import type { StreamLog } from "../stream/stream-log.ts";
import { ClusterStreams } from "./cluster-streams.ts";
import { NoResponseError } from "./peers.ts";
import { routeContext, ScriptedGroup, type ScriptedNodes } from "./testdata/scripted-route.ts";

/**
 * Streams of a node that learns of the stream "a" only when it asks the catalogue's leader.
 * @param heard Other streams that it learns of at the same time.
 */
async function lateStreams(
  peers: ScriptedNodes,
  heard: (all: LocalStreams) => Promise<void> = async () => {},
): Promise<ClusterStreams> {
  const all = await streamsOf(new MemoryFolder());
  await all.create("a", { retentionAgeS: 60 });
  const meta = all.get(metaName);
  const group = new ScriptedGroup();
  group.follow("leader");
  group.commit(9, 0);
  meta.log.attach(group.replica ?? assert.fail("it is here"));
  let isKnown = false;
  const local = {
    ...methodsOf(all),
    defaults: all.defaults,
    paused: new Map(),
    quotas: all.quotas,
    stamps: all.stamps,
    renew: all.renew,
    forks: all.forks,
    hasForks: all.hasForks.bind(all),
    resident: all.resident.bind(all),
    mentions: all.mentions.bind(all),
    has: (name: string, id?: number) => (name !== "a" || isKnown) && all.has(name, id),
    get: (name: string, id?: number) => {
      if (name === "a" && !isKnown) throw streamNotFound(name);
      return all.get(name, id);
    },
    caughtUp: async () => {
      isKnown = true;
      await heard(all);
    },
  };
  return new ClusterStreams({
    ...routeContext({ confirm: async () => 9, ...peers }, ["leader"]),
    local,
    createOnAppend: true,
  });
}

test("the remote view of a stream is freed with it, whichever node deletes it", {
  ...unless(process.versions["bun"] !== undefined, "only Bun can collect garbage on demand"),
}, async () => {
  const all = await streamsOf(new MemoryFolder());
  const streams = new ClusterStreams({ ...routeContext({}), local: all, createOnAppend: true });
  const logs: WeakRef<StreamLog>[] = [];
  for (let i = 0; i < 100; i++) {
    const name = `s${i}`;
    const { log } = (await all.create(name, {})).stream;
    log.logClosed();
    logs.push(new WeakRef(log));
    assert.equal(streams.get(name).highWatermark, 0);
    await all.delete(name);
  }
  // Queues and the stack may hold references for some iterations of the event loop.
  await until(() => {
    Bun.gc(true);
    return logs.filter((log) => log.deref() !== undefined).length < logs.length / 2;
  });
  assert.deepEqual(streams.list({ prefix: "", limit: 1 }).streams, []);
});
declare const Bun: { gc(force: boolean): void };

function methodsOf(all: Awaited<ReturnType<typeof streamsOf>>) {
  return {
    get: all.get.bind(all),
    find: all.find.bind(all),
    audit: all.audit.bind(all),
    cursors: all.cursors.bind(all),
    entries: all.entries.bind(all),
    nameOf: all.nameOf.bind(all),
    keptUntilMicrosOf: all.keptUntilMicrosOf.bind(all),
    isDeleted: all.isDeleted.bind(all),
    getForAppend: all.getForAppend.bind(all),
    create: all.create.bind(all),
    delete: all.delete.bind(all),
    list: all.list.bind(all),
    names: all.names.bind(all),
    countNames: all.countNames.bind(all),
    newestNames: all.newestNames.bind(all),
    listable: all.listable.bind(all),
    onChange: all.onChange.bind(all),
  };
}

describe("a stream that another node created just now", () => {
  test("is deleted", async () => {
    const asked: string[] = [];
    const streams = await lateStreams({
      delete: async (node, { name, id }) => {
        asked.push(`${node} ${name} ${id}`);
      },
    });
    const id = await streams.delete("a");
    assert.deepEqual([asked, id], [[`leader a ${id}`], (await streams.find("a")).id]);
    await assertRejectsWith(streams.delete("b"), { reason: "stream_not_found" });
  });

  test("is deleted once, even if another stream has its name when the deletion is retried", async () => {
    const asked: number[] = [];
    const streams = await lateStreams({
      delete: async (_node, { name, id }) => {
        asked.push(id);
        throw asked.length === 1 ? new NoResponseError("it was cut off") : streamReplaced(name, id, id + 1);
      },
    });
    const id = await streams.delete("a");
    assert.deepEqual(asked, [id, id]);
  });

  test("is deleted by name, even if this node knew an older stream of that name", async () => {
    const asked: number[] = [];
    let isDeletedThere = false;
    const peers: ScriptedNodes = {
      delete: async (_node, { name, id }) => {
        isDeletedThere = true;
        asked.push(id);
        if (asked.length === 1) throw streamReplaced(name, id, id + 1);
      },
    };
    const streams = await lateStreams(peers, async (all) => {
      if (!isDeletedThere) return;
      await all.delete("a");
      await all.create("a", {});
    });
    const { id: old } = await streams.find("a");
    await assertRejectsWith(streams.delete("a", old), { reason: "stream_replaced" });
    assert.deepEqual(asked.splice(0), [old]);
    const id = await streams.delete("a");
    assert.ok(id > old);
    assert.deepEqual(asked, [old, id]);
  });

  test("is looked up within the trace of the forwarded call", async () => {
    const trace = { traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01" };
    const traces: unknown[] = [];
    const streams = await lateStreams({
      confirm: async ({ requester }) => {
        traces.push(requester.trace);
        return 9;
      },
    });
    const { name } = await streams.find("a", undefined, { address: "", routing: "forwarded", trace });
    assert.deepEqual([name, traces], ["a", [trace]]);
  });

  test("is found by an append, even if its settings are not the defaults", async () => {
    const streams = await lateStreams({
      create: async (name) => {
        throw streamExists(name, { ...builtInSettings, retentionAgeS: 60 }, builtInSettings);
      },
    });
    assert.equal((await streams.getForAppend("a")).settings.retentionAgeS, 60);
  });
});

test("a lookup without a leader names the requested stream", async () => {
  const all = await streamsOf(new MemoryFolder());
  all.get(metaName).log.attach(new ScriptedGroup().replica ?? assert.fail("it is here"));
  const streams = new ClusterStreams({ ...routeContext({}), local: all, createOnAppend: true });
  await assertRejectsWith(streams.find("unknown"), {
    reason: "not_ready",
    message: /^Cannot find stream "unknown": the cluster had no leader/,
  });
});
