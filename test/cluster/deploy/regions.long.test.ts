/**
 * fly.toml in three regions: voters in the primary one, observers at two edges, and realistic delays between them.
 * Times are compared with those delays, and with the same request in the primary region, which shows the overhead of a
 * busy machine.
 */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { type CommandClient, connectTo } from "../../../src/cli/common/connection.ts";
import { appendBatch } from "../../../src/client/append/append.ts";
import { defaultLimits } from "../../../src/model/limits.ts";
import { ServerRole } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { Consistency, Routing } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { getSecurely } from "../../support/certificates.ts";
import { unless } from "../../support/skip.ts";
import { payloadOf } from "../../support/streams.ts";
import { FlyApp, underLoad } from "../support/fly-app.ts";
import { between } from "../support/host.ts";
import { whyNoSlowLinks } from "../support/hosts.ts";
import { whyNoNameServer } from "../support/name-server.ts";

const whyNot = whyNoSlowLinks ?? whyNoNameServer();
const timeout = 480_000;
const stream = "orders";
const samples = 40;
/** The switch may pass a packet on a millisecond early, in each direction. */
const earlyMs = 2;
const roundTrips = new Map([
  ["fra lhr", 20],
  ["fra sjc", 150],
  ["lhr sjc", 135],
]);
const edges = [
  { id: "lhr1", toPrimaryMs: roundTripMs("fra", "lhr") },
  { id: "sjc1", toPrimaryMs: roundTripMs("fra", "sjc") },
];
const timed = ["fra1", ...edges.map(({ id }) => id)];

describe("three regions", { ...unless(whyNot === undefined, whyNot ?? "") }, () => {
  let app: FlyApp;

  before(async () => {
    app = await FlyApp.create({ roundTripMs });
  });
  after(() => app.close());

  test("machines outside the primary region are observers, and serve no anonymous callers", { timeout }, async () => {
    await app.add(["fra1", "fra2", "fra3"]);
    await app.allPass();
    await app.ask("fra1", ({ log }) => log.append({ stream, records: [{}] }));
    await app.add(["lhr1"], "lhr");
    await app.add(["sjc1"], "sjc");
    await app.allPass();
    await app.run(["cluster", "status"], /5 nodes, 3 voters.*\nnothing is wrong\n/);
    const { servers } = await app.serversAt("sjc1");
    assert.deepEqual(
      servers.filter(({ role, isVoter }) => role === ServerRole.OBSERVER && !isVoter).map(({ id }) => id),
      ["lhr1", "sjc1"],
    );
    const { status } = await getSecurely(`${app.machine("sjc1").url}/v1/streams`, { rejectUnauthorized: false });
    assert.equal(status, 401);
  });

  test("an append at an edge is forwarded to the leader, in one round trip", { timeout }, async () => {
    const timesAt = await time("an append", ({ log }) => log.append({ stream, records: [{}] }));
    for (const { id, toPrimaryMs } of edges) {
      const { minMs } = timesAt(id);
      assert.ok(minMs >= toPrimaryMs - earlyMs, `${minMs} ms at ${id}`);
      assert.ok(minMs < 1.5 * toPrimaryMs + timesAt("fra1").medianMs, `${minMs} ms at ${id}`);
      const unforwarded = app.ask(id, ({ log }) => log.append({ stream, records: [{}], routing: Routing.REFUSE }));
      await assert.rejects(unforwarded, /fra\d/);
    }
  });

  test("a local read at an edge needs no round trip, and a linearizable one does", { timeout }, async () => {
    const timeReads = (what: string, consistency: Consistency) =>
      time(what, async ({ log }) => {
        assert.equal((await log.read({ stream, consistency, maxRecords: 1 })).nextOffset, 1n);
      });
    const local = await timeReads("a local read", Consistency.UNSPECIFIED);
    const linearizable = await timeReads("a linearizable read", Consistency.LINEARIZABLE);
    for (const { id, toPrimaryMs } of edges) {
      assert.ok(local(id).minMs < local("fra1").medianMs + toPrimaryMs / 2, id);
      assert.ok(linearizable(id).minMs >= toPrimaryMs - earlyMs, id);
    }
  });

  test("a record reaches an edge within a round trip, and each read there has its lag", { timeout }, async () => {
    const { client: primary, close } = connectTo(app.machine("fra2").url);
    const lags = new Map(timed.map((id): [string, number[]] => [id, []]));
    let end = 0n;
    const append = async () => {
      end = (await primary.log.append({ stream, records: [{}] })).nextOffset ?? 0n;
    };
    const readLast = async ({ log }: CommandClient, id: string) => {
      const start = { at: { case: "offset", value: end - 1n } } as const;
      const { nextOffset, lagMs } = await log.read({ stream, start, atLeastOffset: end, waitMs: 30_000 });
      assert.equal(nextOffset, end);
      assert.ok(lagMs !== undefined);
      lags.get(id)?.push(lagMs);
    };
    const timesAt = await time("from the acknowledgement to the record", readLast, append).finally(close);
    for (const { id, toPrimaryMs } of edges) {
      const lag = report(`lag_ms at ${id}`, lags.get(id) ?? []);
      assert.ok(lag.minMs < toPrimaryMs + timesAt("fra1").medianMs, `a lag of ${lag.minMs} ms at ${id}`);
      assert.ok(timesAt(id).minMs < toPrimaryMs + timesAt("fra1").medianMs, id);
    }
  });

  test("an isolated edge serves its copy, reports that it is stale, fails its check, and catches up", {
    timeout,
  }, async () => {
    const others = app.machines.filter(({ id }) => id !== "sjc1").map(({ host }) => host.name);
    const links = between([app.machine("sjc1").host.name], others);
    const read = (atLeastOffset = 0n) =>
      app.ask("sjc1", ({ log }) => log.read({ stream, atLeastOffset, waitMs: 30_000, maxRecords: 1 }));
    const append = () => app.ask("fra1", async ({ log }) => (await log.append({ stream, records: [{}] })).nextOffset);
    const { highWatermark } = await read(await append());
    const beforeCutMs = performance.now();
    await app.hosts.cut(links);
    const cutMs = performance.now();
    const early = await read();
    // The lag is absent only after the edge has given up on its upstream.
    assert.ok(early.lagMs !== undefined || performance.now() - beforeCutMs > 500);
    const end = await append();
    await app.until(async () => {
      const sinceCutMs = performance.now() - cutMs;
      const { lagMs, ...answer } = await read();
      assert.equal(answer.highWatermark, highWatermark);
      // Packets in flight still arrive, and a busy node handles them late.
      assert.ok(lagMs === undefined || lagMs > sinceCutMs - 1000, `${lagMs} ms, ${sinceCutMs} ms after the cut`);
      return lagMs === undefined || lagMs > 2000;
    });
    await app.until(async () => !(await app.machine("sjc1").passesChecks()));
    assert.equal((await read()).highWatermark, highWatermark);
    await app.hosts.heal(links);
    assert.equal((await read(end)).highWatermark, end);
    await app.allPass();
  });

  test("an append at an edge finds the next leader when the leader's host falls silent", { timeout }, async () => {
    const id = randomBytes(16);
    const append = (sequence: number) =>
      app.ask("sjc1", (client) => appendBatch(client, { stream, payload: payloadOf("a"), producer: { id, sequence } }));
    const { nextOffset } = await append(0);
    const leader = (await app.serversAt("fra1")).servers.find(({ leadsStreams }) => leadsStreams.includes(stream));
    assert.ok(leader);
    const hostNames = app.machines.map(({ host }) => host.name);
    const links = between([app.machine(leader.id).host.name], hostNames);
    await app.hosts.cut(links);
    const cutMs = performance.now();
    assert.equal((await append(1)).startOffset, nextOffset);
    const tookMs = performance.now() - cutMs;
    console.log(`the append took ${tookMs.toFixed(0)} ms`);
    await app.hosts.heal(links);
    assert.ok(tookMs < defaultLimits.forwardMaxMs, "the append waited for a response from the silent leader");
    await app.allPass();
  });

  test("the primary region changes, and no append fails", { timeout }, async () => {
    await underLoad(app, async () => {
      await app.add(["lhr2", "lhr3"], "lhr");
      await app.allPass();
      await app.deploy("lhr");
      await app.run(["cluster", "status"], /still voters: fra1, fra2, fra3\. Run "tailrace cluster add lhr1"/);
      for (const number of [1, 2, 3]) {
        await app.run(["cluster", "add", `lhr${number}`]);
        await app.run(["cluster", "remove", `fra${number}`]);
      }
      await app.hasVoters(["lhr1", "lhr2", "lhr3"]);
      await app.run(["cluster", "status"], /nothing is wrong\n\nID.*\n(?:fra\d +fra +observer +alive +0 .*\n){3}/);
      for (const id of ["fra1", "fra2", "fra3"]) await app.destroy(id);
    });
    await app.ask("sjc1", ({ log }) => log.append({ stream, records: [{}] }));
  });

  /**
   * Times a request in each region in turn, so that a busy machine slows all of them down alike.
   * @param prepare Runs before each request, and isn't timed.
   */
  async function time(
    what: string,
    request: (client: CommandClient, id: string) => Promise<unknown>,
    prepare = async () => {},
  ): Promise<(id: string) => Times> {
    const nodes = timed.map((id) => ({ id, connection: connectTo(app.machine(id).url), timesMs: [] as number[] }));
    try {
      for (let round = 0; round <= samples; round++) {
        for (const { id, connection, timesMs } of nodes) {
          await prepare();
          const beginMs = performance.now();
          await request(connection.client, id);
          // The first round opens the connections.
          if (round > 0) timesMs.push(performance.now() - beginMs);
        }
      }
    } finally {
      for (const { connection } of nodes) connection.close();
    }
    const times = new Map(nodes.map(({ id, timesMs }) => [id, report(`${what} at ${id}`, timesMs)]));
    return (id) => times.get(id) ?? assert.fail(id);
  }
});

function roundTripMs(one: string, other: string): number {
  const found = roundTrips.get([one, other].sort().join(" "));
  assert.ok(found !== undefined, `${one} and ${other}`);
  return found;
}

interface Times {
  readonly minMs: number;
  readonly medianMs: number;
}

function report(what: string, timesMs: readonly number[]): Times {
  const sorted = timesMs.toSorted((a, b) => a - b);
  const [minMs = Number.NaN, medianMs = Number.NaN] = [sorted[0], sorted[sorted.length >> 1]];
  console.log(`${what}: min ${minMs.toFixed(1)} ms, median ${medianMs.toFixed(1)} ms`);
  return { minMs, medianMs };
}
