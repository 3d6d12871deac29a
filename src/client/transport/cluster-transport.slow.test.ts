import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport, type Transport } from "@connectrpc/connect";
import { until, waitMaxMs } from "../../../test/support/until.ts";
import { AccessService } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService, ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { Consistency, LogService, Routing } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { once } from "../common/client.ts";
import { Watchdog } from "../common/retry.ts";
import { connect, NotConnectedError } from "../index.ts";
import { createFetchTransport } from "./fetch-transport.ts";

/** Fake nodes without a network. Each call that reaches a node is recorded, such as "a Append". */
class FakeCluster {
  readonly calls: string[] = [];
  leader = "a";
  ids = ["a", "b", "c"];
  /** Streams that the leader leads. */
  streams = ["s"];
  /** Notifies the watchers of a change. */
  changed = () => {};
  /** Addresses that refuse connections. */
  readonly dead = new Set<string>();
  /** Addresses that accept calls and never answer. */
  readonly silent = new Set<string>();
  /** Factor by which the deadlines of calls to silent addresses are shortened. */
  speed = 1;
  /** Addresses at which a node of another cluster answers. */
  readonly foreign = new Set<string>();
  /** Nodes that can't reach the others. */
  readonly cutOff = new Set<string>();
  /** Nodes that reject reads, and why. */
  readonly unreadable = new Map<string, Reason>();
  isObservable = true;
  /** What nodes tell a client that may not list them. */
  nearUrls: string[] = [];
  /** Whether the transport supports request streaming. */
  canStream = true;
  /** Whether the last read was linearizable. */
  isLinearizable = false;
  /** Nodes that the client tried to call, whether or not it reached them. */
  readonly asked = new Set<string>();
  /** The number of completed GetServers calls. */
  discoveries = 0;

  readonly transport = (address: string): Transport => {
    const id = new URL(address).hostname;
    const { calls } = this;
    const router = createRouterTransport((services) => {
      services.service(LogService, {
        append: ({ routing }) => {
          this.calls.push(`${id} Append`);
          if (this.cutOff.has(id)) throw rejection(Code.Unavailable, { reason: Reason.NOT_READY });
          if (routing === Routing.REFUSE && id !== this.leader) throw this.#notLeader();
          return { startOffset: 0n, nextOffset: 1n, streamId: 1n };
        },
        appendStream: async function* (requests) {
          calls.push(`${id} AppendStream`);
          for await (const _ of requests) yield { appended: { startOffset: 0n, nextOffset: 1n, streamId: 1n } };
        },
        read: ({ consistency }) => {
          this.calls.push(`${id} Read`);
          this.isLinearizable = consistency === Consistency.LINEARIZABLE;
          const reason = this.unreadable.get(id);
          if (reason !== undefined) throw rejection(Code.Unavailable, { reason });
          return { streamId: 1n };
        },
      });
      services.service(StreamService, {
        createStream: () => {
          this.calls.push(`${id} CreateStream`);
          if (this.cutOff.has(id)) throw rejection(Code.Unavailable, { reason: Reason.NOT_READY });
          return { stream: { id: 1n }, created: true };
        },
      });
      services.service(AccessService, {
        getCaller: () => ({
          nearUrls: this.nearUrls,
          permissions: this.isObservable ? [{ operation: "observe" }] : [],
        }),
      });
      services.service(ClusterService, {
        getServers: () => this.#servers(id),
        watchServers: () => this.#watched(id),
      });
    });
    return {
      unary: async (...call) => {
        try {
          return await this.#reach(id, () => router.unary(...call), call[1], call[2]);
        } finally {
          if (call[0].name === "GetServers") this.discoveries += 1;
        }
      },
      stream: async (...call) => {
        if (call[0].name === "AppendStream" && !this.canStream) {
          throw new ConnectError("no", Code.Unimplemented, undefined, undefined, new NotConnectedError("no HTTP/2"));
        }
        return await this.#reach(id, () => router.stream(...call), call[1]);
      },
    };
  };

  /** Resolves when a client has fetched the node list, and has probed this many of the nodes. */
  async discovered(nodes: number): Promise<void> {
    await until(() => this.discoveries > nodes);
    await new Promise((resolve) => setImmediate(resolve));
  }

  /** Returns the recorded calls, and clears the list. */
  taken(): string[] {
    return this.calls.splice(0);
  }

  async #reach<T>(id: string, call: () => Promise<T>, signal?: AbortSignal, timeoutMs = 2 ** 31 - 1): Promise<T> {
    this.asked.add(id);
    if (this.silent.has(id)) {
      const deadline = AbortSignal.timeout(Math.ceil(timeoutMs / this.speed));
      await new Promise((_, reject) => {
        signal?.addEventListener("abort", reject);
        deadline.addEventListener("abort", () => reject(new ConnectError("late", Code.DeadlineExceeded)));
      });
    }
    if (!this.dead.has(id)) return await call();
    throw new ConnectError("no", Code.Unavailable, undefined, undefined, new NotConnectedError("nobody is there"));
  }

  async *#watched(id: string) {
    for (;;) {
      await new Promise<void>((resolve) => {
        this.changed = resolve;
      });
      yield this.#servers(id);
    }
  }

  #servers(self: string) {
    if (!this.isObservable) throw rejection(Code.PermissionDenied, { reason: Reason.DENIED });
    return {
      cluster: { id: this.foreign.has(self) ? "other" : "this" },
      servers: (this.cutOff.has(self) ? [self] : this.ids).map((id) => ({
        id,
        apiUrl: `http://${id}/`,
        state: ServerState.ALIVE,
        isSelf: id === self,
        leadsStreams: id === this.leader ? this.streams : [],
      })),
    };
  }

  #notLeader(): ConnectError {
    const leader = { nodeId: this.leader, url: `http://${this.leader}` };
    return rejection(Code.Unavailable, { reason: Reason.NOT_LEADER, leader });
  }
}

function rejection(code: Code, detail: MessageInitShape<typeof ErrorDetailSchema>): ConnectError {
  const value = create(ErrorDetailSchema, { fate: Fate.NOTHING_WRITTEN, ...detail });
  return new ConnectError("no", code, undefined, [{ desc: ErrorDetailSchema, value }]);
}

/** A client that was given the address of node b, and has discovered the others. */
async function clientOf(cluster: FakeCluster) {
  const tailrace = connect("http://b", { transport: cluster.transport });
  const { log } = tailrace.services;
  const append = () => log.append({ stream: "s", records: [{}] });
  const read = () => log.read({ stream: "s" });
  await append();
  await append();
  await cluster.discovered(cluster.isObservable ? 3 : 0);
  assert.deepEqual(cluster.taken(), ["b Append", "b Append"]);
  return { tailrace, append, read };
}

/** Stops these nodes, and waits until the client has received a list without them and has checked them. */
async function unlistDead(cluster: FakeCluster, ...ids: string[]): Promise<void> {
  for (const id of ids) cluster.dead.add(id);
  cluster.ids = cluster.ids.filter((id) => !ids.includes(id));
  const { discoveries } = cluster;
  cluster.changed();
  await cluster.discovered(discoveries + ids.length - 1);
}

describe("a client of a cluster", () => {
  test("reports that a node is not ready, rather than that the next address is down", async () => {
    const cluster = new FakeCluster();
    cluster.unreadable.set("a", Reason.NOT_READY);
    cluster.dead.add("b");
    const { log } = connect(["http://a", "http://b"], { transport: cluster.transport }).services;
    await assert.rejects(log.read({ stream: "s" }), { reason: "NOT_READY" });
  });

  test("reports the same if the next call is lost, which is all that a browser says of a node that is down", async () => {
    const cluster = new FakeCluster();
    cluster.unreadable.set("a", Reason.NOT_READY);
    const lose = () => Promise.reject(new ConnectError("Failed to fetch", Code.Unavailable));
    const transport = (url: string) => (url === "http://a" ? cluster.transport(url) : { unary: lose, stream: lose });
    const { log } = connect(["http://a", "http://b"], { transport }).services;
    await assert.rejects(log.read({ stream: "s" }), { reason: "NOT_READY" });
  });

  test("sends appends to the leader, also after the leader changes", async () => {
    const cluster = new FakeCluster();
    const { append } = await clientOf(cluster);
    await append();
    assert.deepEqual(cluster.taken(), ["a Append"]);
    cluster.leader = "c";
    await append();
    await append();
    assert.deepEqual(cluster.taken(), ["a Append", "c Append", "c Append"]);
  });

  test("reads from one follower, and from another one when that fails", async () => {
    const cluster = new FakeCluster();
    const { read } = await clientOf(cluster);
    for (let i = 0; i < 5; i++) await read();
    const [first = ""] = cluster.calls;
    assert.match(first, /^[bc] Read$/);
    assert.deepEqual(cluster.taken(), Array(5).fill(first));
    cluster.dead.add(first[0] ?? "");
    await read();
    assert.deepEqual(cluster.taken(), [first === "b Read" ? "c Read" : "b Read"]);
  });

  test("reads what it has appended", async () => {
    const cluster = new FakeCluster();
    const { tailrace, append, read } = await clientOf(cluster);
    await tailrace.services.log.read({ stream: "other" });
    assert.equal(cluster.isLinearizable, false);
    await append();
    await read();
    assert.equal(cluster.isLinearizable, true);
    const { discoveries } = cluster;
    cluster.streams = Array.from({ length: 2_000 }, (_, i) => `other${i}`);
    cluster.ids.push("d");
    cluster.changed();
    await cluster.discovered(discoveries);
    await tailrace.services.log.read({ stream: "other" });
    assert.equal(cluster.isLinearizable, false);
    await read();
    assert.equal(cluster.isLinearizable, true);
  });

  test("reads its own appends from another node when the first is stopping", async () => {
    const cluster = new FakeCluster();
    const { append, read } = await clientOf(cluster);
    await read();
    const [reader = ""] = cluster.taken();
    await append();
    cluster.unreadable.set(reader[0] ?? "", Reason.NOT_READY);
    await read();
    assert.equal(cluster.isLinearizable, true);
    cluster.unreadable.set("a", Reason.NOT_READY).set("b", Reason.NOT_READY).set("c", Reason.NOT_READY);
    await append();
    cluster.taken();
    await assert.rejects(read());
    assert.equal(cluster.isLinearizable, false);
  });

  test("reads at another node when one is silent, or has a corrupt copy", async () => {
    const faults: ((cluster: FakeCluster, reader: string) => void)[] = [
      ({ silent }, reader) => silent.add(reader),
      ({ unreadable }, reader) => unreadable.set(reader, Reason.DAMAGED),
    ];
    for (const applyFault of faults) {
      const cluster = new FakeCluster();
      const { tailrace, read } = await clientOf(cluster);
      await read();
      const [reader = ""] = cluster.taken();
      applyFault(cluster, reader[0] ?? "");
      await tailrace.services.log.read({ stream: "s" }, { timeoutMs: 50 });
      await read();
      assert.notEqual(cluster.taken().pop(), reader);
    }
  });

  test("switches away from a node whose tail has gone silent", async () => {
    const cluster = new FakeCluster();
    const { tailrace, read } = await clientOf(cluster);
    await read();
    const [reader = ""] = cluster.taken();
    cluster.silent.add("a").add("b").add("c");
    const { signal } = new Watchdog(new AbortController().signal, 20);
    const tail = tailrace.services.log.tail({ streams: [{ stream: "s" }] }, { signal });
    await assert.rejects(tail[Symbol.asyncIterator]().next());
    cluster.silent.clear();
    await read();
    assert.notEqual(cluster.taken().pop(), reader);
  });

  test("returns to its preferred node for reads when that node is back", async () => {
    const cluster = new FakeCluster();
    const tailrace = connect("http://b", {
      transport: cluster.transport,
      picker: (_, nodes) => nodes.find(({ url }) => url === "http://c") ?? nodes[0],
    });
    const readAt = async () => {
      await tailrace.services.log.read({ stream: "s" });
      return cluster.taken().pop();
    };
    await until(async () => (await readAt()) === "c Read");
    cluster.dead.add("c");
    assert.notEqual(await readAt(), "c Read");
    cluster.dead.clear();
    await until(async () => (await readAt()) === "c Read");
  });

  test("keeps its configured address if it can't use others", async () => {
    const unusable: ((cluster: FakeCluster) => void)[] = [
      ({ dead }) => dead.add("a").add("c"),
      ({ foreign }) => foreign.add("a").add("c"),
      (cluster) => {
        cluster.isObservable = false;
      },
    ];
    for (const applyFault of unusable) {
      const cluster = new FakeCluster();
      applyFault(cluster);
      const { append, read } = await clientOf(cluster);
      for (const call of [append, read, append, read]) await call();
      const calls = cluster.taken().filter((call, i, all) => call !== all[i - 1]);
      assert.deepEqual(calls, ["b Append", "b Read", "b Append", "b Read"]);
    }
  });

  test("never switches from TLS to a plain address", async () => {
    const cluster = new FakeCluster();
    const { log } = connect("https://b", { transport: cluster.transport }).services;
    for (let i = 0; i < 2; i++) await log.read({ stream: "s" });
    await cluster.discovered(0);
    await log.read({ stream: "s" });
    assert.deepEqual([...cluster.asked], ["b"]);
  });

  test("in a browser, calls private network addresses only if it was configured with one", async () => {
    Object.defineProperty(globalThis.navigator, "onLine", { value: true, configurable: true });
    try {
      for (const [given, asked] of [
        ["b", ["b"]],
        ["10.0.0.2", ["10.0.0.2", "b", "10.0.0.1"]],
      ] as const) {
        const cluster = new FakeCluster();
        cluster.ids = ["b", "10.0.0.1", "10.0.0.2"];
        const { log } = connect(`http://${given}`, { transport: cluster.transport }).services;
        for (let i = 0; i < 2; i++) await log.read({ stream: "s" });
        await cluster.discovered(asked.length === 1 ? 0 : 3);
        assert.deepEqual([...cluster.asked], asked);
      }
    } finally {
      Reflect.deleteProperty(globalThis.navigator, "onLine");
    }
  });

  test("fails over to other nodes when its address is dead", async () => {
    const cluster = new FakeCluster();
    const { tailrace, append, read } = await clientOf(cluster);
    cluster.dead.add("b");
    for (const call of [append, read]) await call();
    assert.equal((await tailrace.services.cluster.getServers({})).servers.length, 3);
  });

  test("fails over to a node that was down when the nodes were last listed", async () => {
    const cluster = new FakeCluster();
    const { tailrace } = await clientOf(cluster);
    await unlistDead(cluster, "a", "c");
    cluster.dead.delete("a");
    cluster.dead.add("b");
    cluster.ids = ["a"];
    await tailrace.stream("s").append(new Uint8Array(1), { signal: AbortSignal.timeout(waitMaxMs) });
    assert.deepEqual(cluster.taken(), ["a Append"]);
  });

  test("checks a node at once when it is listed again", async () => {
    const cluster = new FakeCluster();
    const { append } = await clientOf(cluster);
    await unlistDead(cluster, "a");
    cluster.dead.clear();
    cluster.ids = ["a", "b", "c"];
    const { discoveries } = cluster;
    cluster.changed();
    await cluster.discovered(discoveries);
    await append();
    assert.deepEqual(cluster.taken(), ["a Append"]);
  });

  test("abandons calls to a silent leader when the other nodes declare it dead", async () => {
    const cluster = new FakeCluster();
    const { tailrace } = await clientOf(cluster);
    cluster.silent.add("a");
    cluster.asked.clear();
    const appended = tailrace.stream("s").append(new Uint8Array(1));
    await until(() => cluster.asked.has("a"));
    cluster.ids = ["b", "c"];
    cluster.leader = "c";
    cluster.changed();
    assert.equal((await appended).offset, 0);
    assert.deepEqual(cluster.taken(), ["c Append"]);
  });

  test("times out an append to a silent leader that the other nodes still consider alive", async () => {
    const cluster = new FakeCluster();
    const { tailrace } = await clientOf(cluster);
    cluster.silent.add("a");
    cluster.speed = 1_000;
    assert.equal((await tailrace.stream("s").append(new Uint8Array(1))).offset, 0);
    assert.deepEqual(cluster.taken(), ["b Append"]);
  });

  test("doesn't abort its calls when a proxy doesn't forward discovery calls", async () => {
    const cluster = new FakeCluster();
    let discoveries = 0;
    let answer: (() => void) | undefined;
    const transport = (address: string): Transport => {
      const node = cluster.transport(address);
      const unary: Transport["unary"] = async (...call) => {
        const [{ name }, signal] = call;
        if (name === "GetServers") {
          discoveries += 1;
          throw new ConnectError("HTTP 404", Code.Unimplemented);
        }
        if (name === "Append") {
          await new Promise<void>((resolve, reject) => {
            answer = resolve;
            signal?.addEventListener("abort", reject);
          });
        }
        return await node.unary(...call);
      };
      return { unary, stream: node.stream };
    };
    const { log } = connect("http://b", { transport }).services;
    await log.read({ stream: "s" });
    const appended = log.append({ stream: "s", records: [{}] });
    await until(() => discoveries === 2 && answer !== undefined);
    await new Promise((resolve) => setImmediate(resolve));
    answer?.();
    assert.equal((await appended).nextOffset, 1n);
  });

  test("sends pipelined appends to another node when the leader can't be reached", async () => {
    const cluster = new FakeCluster();
    const { tailrace } = await clientOf(cluster);
    const appendBatches = async () => {
      for await (const _ of tailrace.services.log.appendStream(once({ stream: "s" })));
    };
    await appendBatches();
    cluster.dead.add("a");
    await assert.rejects(appendBatches());
    await appendBatches();
    assert.deepEqual(cluster.taken(), ["a AppendStream", "b AppendStream"]);
  });

  test("stays with the leader when the transport can't pipeline appends", async () => {
    const cluster = new FakeCluster();
    const { tailrace, append } = await clientOf(cluster);
    cluster.canStream = false;
    const requests = once({ stream: "s" });
    await assert.rejects(tailrace.services.log.appendStream(requests)[Symbol.asyncIterator]().next());
    await append();
    assert.deepEqual(cluster.taken(), ["a Append"]);
  });

  test("appends through other nodes when its configured node is partitioned from them", async () => {
    const cluster = new FakeCluster();
    const { tailrace, append } = await clientOf(cluster);
    cluster.cutOff.add("b");
    const { discoveries } = cluster;
    cluster.changed();
    await cluster.discovered(discoveries + 1);
    await append();
    assert.deepEqual(cluster.taken(), ["a Append"]);
    await tailrace.services.log.append({ stream: "other", records: [{}] });
    assert.deepEqual(cluster.taken(), ["b Append", "a Append"]);
  });

  test("accepts several addresses, of which only one must be reachable", async () => {
    const cluster = new FakeCluster();
    cluster.dead.add("a").add("b");
    const tailrace = connect(["http://a", "http://b", "http://c"], { transport: cluster.transport });
    await tailrace.services.log.append({ stream: "s", records: [{}] });
    assert.deepEqual(cluster.taken(), ["c Append"]);
  });

  test("uses a custom resolver and picker", async () => {
    const cluster = new FakeCluster();
    const tailrace = connect("http://b", {
      transport: cluster.transport,
      resolver: async function* () {
        yield [{ url: "10.0.0.5:8400" }, { url: "http://c" }];
      },
      picker: (_, nodes) => nodes.find(({ url }) => url === "http://c"),
    });
    const read = () => tailrace.services.log.read({ stream: "s" });
    await read();
    await read();
    await cluster.discovered(0);
    await read();
    assert.deepEqual(cluster.taken(), ["b Read", "b Read", "c Read"]);
  });
});

test("appends don't return to a node that is cut off from its cluster", async () => {
  const cluster = Object.assign(new FakeCluster(), { leader: "b", isObservable: false });
  cluster.cutOff.add("a");
  const tailrace = connect(["http://a", "http://b"], { transport: cluster.transport });
  for (let count = 0; count < 3; count++) await tailrace.services.log.append({ stream: "s" });
  assert.deepEqual(cluster.taken(), ["a Append", "b Append", "b Append", "b Append"]);
  await tailrace.close();
});

let created = 0;

/** Creates streams, and returns the nodes that were called for them. */
async function creatorsOf(cluster: FakeCluster, { services }: ReturnType<typeof connect>): Promise<string> {
  cluster.taken();
  for (let at = 0; at < 20; at++) await services.streams.createStream({ name: `new/${created++}` });
  return [...new Set(cluster.taken().map(([node]) => node))].sort().join("");
}

test("a client that lists the nodes spreads new streams once it has created many", async () => {
  const cluster = new FakeCluster();
  const { tailrace } = await clientOf(cluster);
  for (let round = 0; round < 3; round++) assert.equal(await creatorsOf(cluster, tailrace), "b");
  await until(async () => (await creatorsOf(cluster, tailrace)) === "abc");
  await tailrace.close();
});

test("a client that lists the nodes spreads new streams once it writes much", async () => {
  const cluster = new FakeCluster();
  const { tailrace } = await clientOf(cluster);
  assert.equal(await creatorsOf(cluster, tailrace), "b");
  for (let at = 0; at < 80; at++) await tailrace.services.log.append({ stream: `busy/${at % 8}` });
  await until(async () => (await creatorsOf(cluster, tailrace)) === "abc");
  await tailrace.close();
});

test("a client that may not list the nodes spreads over near ones, and calls only its own addresses", async () => {
  const nearUrls = ["http://a", "http://b", "http://unknown"];
  const cluster = Object.assign(new FakeCluster(), { isObservable: false, nearUrls, leader: "unknown" });
  await using tailrace = connect(["http://a/", "http://b", "http://far"], { transport: cluster.transport });
  await until(async () => (await creatorsOf(cluster, tailrace)) === "ab");
  await tailrace.services.log.append({ stream: "s" });
  assert.deepEqual([...cluster.asked], ["a", "b"]);
  cluster.leader = "far";
  await tailrace.services.log.append({ stream: "t" });
  assert.equal(cluster.taken().pop(), "far Append");
  cluster.dead.add("b");
  assert.equal(await creatorsOf(cluster, tailrace), "a");
});

test("a stream is created at another address if the first node is cut off", async () => {
  const cluster = Object.assign(new FakeCluster(), { leader: "b", isObservable: false });
  cluster.cutOff.add("a");
  const tailrace = connect(["http://a", "http://b"], { transport: cluster.transport });
  await tailrace.stream("s").create();
  assert.deepEqual(cluster.taken(), ["a CreateStream", "b CreateStream"]);
  await tailrace.close();
});

test("a tail leaves each node only once for one stale stream, and continues without waiting for a listing", async () => {
  const { now } = Date;
  let skippedMs = 0;
  const tails: string[] = [];
  const transport = (address: string) =>
    createRouterTransport(({ service }) => {
      service(StreamService, {
        listStreams: () => {
          assert.deepEqual(tails, []);
          return { streams: [1n, 2n].map((id) => ({ name: `s/${id}`, id })) };
        },
      });
      service(LogService, {
        tail: async function* () {
          assert.ok(tails.push(address) <= 3);
          for (let heartbeats = 0; heartbeats < 10; heartbeats++) {
            yield { stream: 0, frame: { case: "heartbeat", value: { stale: true } } };
            yield { stream: 1, frame: { case: "heartbeat", value: {} } };
            skippedMs += 5_000;
          }
          yield { stream: 1, frame: { case: "batch", value: { recordCount: 1, payload: Uint8Array.of(0x0a, 0) } } };
        },
      });
    });
  Date.now = () => now() + skippedMs;
  try {
    await using client = connect(["http://a", "http://b"], {
      transport,
      picker: "configured",
      resolver: async function* () {},
    });
    const stale: string[] = [];
    for await (const _ of client.follow("s/", { onStaleness: (stream) => stale.push(stream) })) break;
    assert.deepEqual({ tails, stale }, { tails: ["http://a", "http://b", "http://a"], stale: ["s/1"] });
  } finally {
    Date.now = now;
  }
});

/** Begins a read at a node that never answers, and is then missing from a burst of lists. */
async function readAtUnlistedNode() {
  const checks: (() => void)[] = [];
  const post = (url: string) =>
    new Promise<never>((_, reject) => {
      if (url.endsWith("GetServers")) checks.push(() => reject(new ConnectError("late", Code.DeadlineExceeded)));
    });
  let isListed = true;
  const client = connect("http://a", {
    transport: (baseUrl) => createFetchTransport({ baseUrl, post }),
    picker: "configured",
    async *resolver() {
      yield [{ url: "http://a" }];
      for (let lists = 0; lists < 20; lists++) yield [];
      isListed = false;
    },
  });
  const read = client.stream("s").read().next();
  await until(() => !isListed);
  return { client, read, checks };
}

test("an unlisted node has one check at a time, whose timeout ends its calls with the reason", async () => {
  const { client, read, checks } = await readAtUnlistedNode();
  await using _ = client;
  assert.equal(checks.length, 1);
  checks[0]?.();
  await assert.rejects(read, { kind: "lost", message: "http://a has stopped responding" });
});

test("timeouts that pass while the process is stalled end no calls", async () => {
  const { client, checks } = await readAtUnlistedNode();
  await using _ = client;
  const watchdog = new Watchdog(new AbortController().signal, 1);
  const { now } = Date;
  Date.now = () => now() + 20_000;
  try {
    checks[0]?.();
    await new Promise((resolve) => setTimeout(resolve, 1));
    assert.deepEqual([client.connection.state, watchdog.signal.aborted], ["connecting", false]);
  } finally {
    Date.now = now;
    watchdog.end();
  }
});
