/** Nodes that find each other and bootstrap or join a cluster, over real sockets, in one process. */
import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import * as net from "node:net";
import { afterEach, beforeEach, describe, test } from "node:test";
import { Code, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { PeerService } from "../../../src/wire/gen/tailrace/peer/v1/peer_pb.ts";
import { Http2Session } from "../../support/http2-session.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { DyingDisk } from "../support/dying-disk.ts";
import { MemberNode, type MemberNodeOptions } from "../support/member-node.ts";
import { temporaryFolder } from "../support/node.ts";

const timeout = 120_000;

describe("nodes that find each other", () => {
  let folder = "";
  let nodes: MemberNode[] = [];

  beforeEach(async () => {
    folder = await temporaryFolder();
  });

  afterEach(async () => {
    for (const node of nodes) await node.kill();
    nodes = [];
    await fs.rm(folder, { recursive: true });
  });

  const start = async (id: string, options: Partial<MemberNodeOptions> = {}) => {
    const node = await MemberNode.start(id, { folder: `${folder}/${id}`, ...options });
    nodes.push(node);
    return node;
  };
  const kill = async (node: MemberNode) => {
    nodes = nodes.filter((other) => other !== node);
    await node.kill();
  };
  const addresses = (...some: MemberNode[]) => some.map(({ address }) => address);
  const clusterOf = (node: MemberNode) => node.membership.clusterId;

  test("three new nodes with one seed bootstrap a cluster together, and gossip sees them", {
    timeout,
  }, async () => {
    const a = await start("a", { bootstrapExpect: 3 });
    const b = await start("b", { bootstrapExpect: 3, seeds: addresses(a) });
    assert.equal(clusterOf(a), undefined);
    const c = await start("c", { bootstrapExpect: 3, seeds: addresses(a) });
    const found = await Promise.all([a, b, c].map(({ membership }) => membership.found));
    assert.equal(new Set(found.map((one) => JSON.stringify(one))).size, 1);
    const [one] = found;
    assert.equal(one?.kind, "bootstrapped");
    assert.deepEqual(one?.kind === "bootstrapped" && one.replicas.map((replica) => replica.split("/")[0]), [
      "a",
      "b",
      "c",
    ]);
    await until(() => [a, b, c].every(({ alive }) => alive.join() === "a,b,c"));
  });

  test("a node that is killed at any step of the bootstrap comes back in the same cluster", { timeout }, async () => {
    let kills = 0;
    for (let calls = 0; ; calls++) {
      const at = (id: string) => ({ folder: `${folder}/${calls}/${id}` });
      const disk = new DyingDisk(calls);
      const a = await start("a", { bootstrapExpect: 3, ...at("a") });
      const b = await start("b", { bootstrapExpect: 3, seeds: addresses(a), ...at("b"), disk });
      const c = await start("c", { bootstrapExpect: 3, seeds: addresses(a), ...at("c") });
      const made = Promise.all([a, b, c].map(({ membership }) => membership.found));
      const died = await Promise.race([made.then(() => false), disk.died.then(() => true)]);
      if (!died) break;
      kills += 1;
      const { port } = b;
      await kill(b);
      const again = await start("b", { bootstrapExpect: 3, seeds: addresses(a), ...at("b"), port });
      await until(() => [a, again, c].every((node) => clusterOf(node) !== undefined));
      assert.equal(new Set([a, again, c].map(clusterOf)).size, 1);
      for (const node of [a, again, c]) await kill(node);
    }
    assert.ok(kills >= 5, `it was killed at ${kills} steps`);
  });

  test("a new node joins the cluster that it finds, and gets the first batch of _meta", { timeout }, async () => {
    let open: () => void = () => {};
    const opensAfter = new Promise<void>((resolve) => {
      open = resolve;
    });
    const a = await start("a", { bootstrapExpect: 1, opensAfter });
    const made = await a.membership.found;
    const b = await start("b", { bootstrapExpect: 2, seeds: addresses(a) });
    const c = await start("c", { bootstrapExpect: 2, seeds: addresses(a, b) });
    const d = await start("d", { role: "observer", seeds: addresses(a) });
    // Two new nodes that see each other could bootstrap another cluster. They must join the existing cluster.
    await until(() => [b, c].every(({ alive }) => alive.join() === "a,b,c"));
    await until(() =>
      [b, c].every(
        (node) => node.timesLogged(/^Cannot join cluster .* yet: .*has not created its catalogue _meta yet/) === 1,
      ),
    );
    assert.deepEqual([b, c].map(clusterOf), [undefined, undefined]);
    open();
    const joined = await Promise.all([b, c, d].map(({ membership }) => membership.found));
    for (const found of joined) {
      assert.deepEqual(found, {
        ...{ kind: "joined", clusterId: made.clusterId },
        ...{ voters: made.kind === "bootstrapped" && made.replicas },
        firstBatch: {
          checkpoint: new TextEncoder().encode(`cluster ${made.clusterId}`),
          ...{ startOffset: 0, appendTimeMicros: 7 },
        },
      });
    }
    await until(() => [a, b, c, d].every(({ alive }) => alive.join() === "a,b,c,d"));
    assert.equal(a.membership.members().find(({ id }) => id === "d")?.role, "observer");
    assert.equal(a.membership.addressOf("d"), `http://${d.address}`);
  });

  /** A node that bootstrapped a cluster and one that joined it. Each sees the other. */
  async function twoOfOne() {
    const a = await start("a", { bootstrapExpect: 1 });
    await a.membership.found;
    const b = await start("b", { seeds: addresses(a) });
    await b.membership.found;
    await until(() => [a, b].every(({ alive }) => alive.length === 2));
    return { a, b };
  }

  test("a restarted node rejoins at once, even at another address, and one that leaves is shown as left", {
    timeout,
  }, async () => {
    const { a, b } = await twoOfOne();
    await kill(b);
    const again = await start("b", { seeds: addresses(a) });
    assert.equal(clusterOf(again), clusterOf(a));
    assert.notEqual(again.address, b.address);
    await until(() => a.membership.addressOf("b") === `http://${again.address}`);
    let changes = 0;
    const forget = a.membership.onChange(() => {
      changes += 1;
    });
    await again.membership.leave();
    await until(() => a.membership.members().some(({ id, state }) => id === "b" && state === "left"));
    assert.ok(changes > 0);
    forget();
  });

  test("two halves that start apart stay two clusters, and a node that sees both joins neither", {
    timeout,
  }, async () => {
    const a = await start("a", { bootstrapExpect: 2 });
    const b = await start("b", { bootstrapExpect: 2, seeds: addresses(a) });
    const c = await start("c", { bootstrapExpect: 2 });
    const d = await start("d", { bootstrapExpect: 2, seeds: addresses(c) });
    await Promise.all([a, b, c, d].map(({ membership }) => membership.found));
    assert.equal(clusterOf(a), clusterOf(b));
    assert.equal(clusterOf(c), clusterOf(d));
    assert.notEqual(clusterOf(a), clusterOf(c));
    await kill(b);
    const again = await start("b", { seeds: addresses(a, c) });
    const fresh = await start("e", { seeds: addresses(a, c) });
    await until(
      () => fresh.timesLogged(/^The seeds belong to different clusters: .*joins neither.*stop the other/) === 1,
    );
    await until(
      () => again.timesLogged(/"c" at .* belongs to cluster .*, so they don't exchange data\. Correct --seeds/) === 1,
    );
    await until(() => again.alive.join() === "a,b");
    assert.equal(clusterOf(fresh), undefined);
    await until(() => [c, d].every(({ alive }) => alive.join() === "c,d"));
    assert.match(fresh.membership.waitsFor ?? "", /^Found 2 clusters, so this node joins none of them: /);
  });

  test("nodes that find only each other, and no cluster, name the ways on", { timeout }, async () => {
    const a = await start("a", {});
    const b = await start("b", { seeds: addresses(a) });
    await until(() => b.timesLogged(/No node that answers belongs to one.*--bootstrap-expect.*--alone/) === 1);
  });

  test("a seed name is resolved again while the node knows no peers, and all its addresses are probed", {
    timeout,
  }, async () => {
    const a = await start("a", { bootstrapExpect: 1 });
    await a.membership.found;
    let answers: readonly string[] = ["127.0.0.9", "127.0.0.8"];
    let asked = 0;
    const resolve = async (host: string) => {
      assert.equal(host, "nodes.test");
      asked += 1;
      if (asked === 3) throw new Error("no such name");
      return answers;
    };
    const b = await start("b", { seeds: [`nodes.test:${a.port}`], resolve });
    await until(() => asked > 4);
    assert.equal(clusterOf(b), undefined);
    assert.equal(b.timesLogged(/^Cannot resolve the seed nodes\.test:\d+: no such name$/), 1);
    answers = ["127.0.0.9", "127.0.0.1"];
    assert.equal((await b.membership.found).clusterId, clusterOf(a));
    await until(() => b.alive.length === 2);
  });

  test("IPv6 addresses work too", { timeout }, async () => {
    const a = await start("a", { bootstrapExpect: 2, host: "::1" });
    const b = await start("b", { bootstrapExpect: 2, host: "::1", seeds: [`[::1]:${a.port}`] });
    const [one, other] = await Promise.all([a.membership.found, b.membership.found]);
    assert.deepEqual(one, other);
    await until(() => [a, b].every(({ alive }) => alive.length === 2));
    assert.equal(a.membership.addressOf("b"), `http://[::1]:${b.port}`);
  });

  test("an unreachable advertised address is logged, and so is its recovery", { timeout }, async () => {
    const a = await start("a", { bootstrapExpect: 1 });
    const nobody = await start("x");
    await kill(nobody);
    const b = await start("b", { seeds: addresses(a), advertisePeer: nobody.address });
    const c = await start("c", { seeds: addresses(a), advertisePeer: a.address });
    await until(() => b.timesLogged(/^Other nodes can't reach this node at .*\. Set --advertise-peer/) === 1);
    await until(
      () => c.timesLogged(/Set --advertise-peer .* node "a" answers at that address instead of "c"\)$/) === 1,
    );
    for (const node of [b, c])
      await until(() => node.timesLogged(new RegExp(nobody.address)) + node.timesLogged(/"a"/) > 0);
    const way = net.createServer((socket) => {
      const onward = net.connect(b.port, "127.0.0.1");
      for (const end of [socket, onward]) end.on("error", () => {});
      socket.pipe(onward).pipe(socket);
    });
    way.listen(nobody.port, "127.0.0.1");
    await until(() => b.timesLogged(/^Node "a" at \S+ can reach this node at \S+ now$/) === 1);
    way.close();
  });

  test("of two nodes with one id, the second is rejected while the first is alive, and both log it", {
    timeout,
  }, async () => {
    const a = await start("a", { bootstrapExpect: 3 });
    const b = await start("b", { bootstrapExpect: 3, seeds: addresses(a) });
    await until(() => a.membership.members().length === 2);
    const other = await start("b", { bootstrapExpect: 3, seeds: addresses(a), folder: `${folder}/other` });
    await until(
      () =>
        other.timesLogged(
          /^Staying out of the cluster for now: node "a" at .* rejected this node: two processes run as/,
        ) > 0,
    );
    await until(() => a.timesLogged(/^Two processes run as node "b": one at .*, another at .*\. Stop one/) === 1);
    assert.equal(clusterOf(a), undefined);
    // Once the first process is gone, the second may use the id.
    await kill(b);
    await until(() => a.membership.addressOf("b") === `http://${other.address}`);
    const c = await start("c", { bootstrapExpect: 3, seeds: addresses(a) });
    await Promise.all([a, other, c].map(({ membership }) => membership.found));
    // Within a cluster, every member knows the id from gossip.
    await until(() => [a, other, c].every(({ alive }) => alive.join() === "a,b,c"));
    // A node that returns to its cluster only contacts its seeds.
    await kill(c);
    const back = await start("c", { seeds: addresses(a) });
    await until(() => back.alive.join() === "a,b,c");
    const third = await start("b", { seeds: addresses(back), folder: `${folder}/third` });
    await until(
      () => third.timesLogged(/^Staying out of the cluster for now: node "c" at .* rejected this node/) === 1,
    );
    // By now the node may have probed other nodes that the seed listed. The message names the last to respond.
    assert.match(
      third.membership.waitsFor ?? "",
      /^Staying out of the cluster for now: node "[ac]" at .* two processes run as node "b"/,
    );
    await kill(other);
    assert.equal((await third.membership.found).clusterId, clusterOf(a));
  });

  describe("a copy of a node's data folder", () => {
    const out =
      /^The data folder .* is a copy, and the node "b" at .* has the original: this node stays out of the cluster/;
    /** Two nodes, and a copy of the second node's data folder. */
    async function twoAndCopy() {
      const nodes = await twoOfOne();
      await until(async () => (await fs.readFile(`${folder}/b/found`).catch(() => "")).length > 0);
      await fs.cp(`${folder}/b`, `${folder}/copy`, { recursive: true });
      return nodes;
    }
    const startCopy = (options: Partial<MemberNodeOptions>) => start("b", { folder: `${folder}/copy`, ...options });
    const isReached = (port: number) =>
      new Promise<boolean>((resolve) => {
        const socket = net.connect(port, "127.0.0.1", () => resolve(true));
        socket.on("error", () => resolve(false));
        socket.on("connect", () => socket.destroy());
      });

    test("is never admitted, whichever nodes are up and whatever address it advertises", { timeout }, async () => {
      const { a, b } = await twoAndCopy();
      const copy = await startCopy({ seeds: addresses(a) });
      await until(() => copy.timesLogged(out) === 1);
      assert.match(copy.membership.waitsFor ?? "", out);
      for (const way of ["with an empty data folder", "--new-disk-id", "--keep-disk-id --accept-loss"]) {
        assert.ok(copy.membership.waitsFor?.includes(way), way);
      }
      await until(async () => !(await isReached(copy.port)));
      assert.ok(
        a.timesLogged(/^The node at .* was started on a copy of the data folder of node "b", which runs at/) === 1,
      );
      await kill(copy);
      await kill(b);
      // No process has the id now. The copy starts with another address, then with the original's, then without seeds.
      for (const options of [{ seeds: addresses(a) }, { seeds: addresses(a), port: b.port }, {}]) {
        const again = await startCopy(options);
        assert.equal(again.timesLogged(out), 1);
        await until(async () => !(await isReached(again.port)));
        await kill(again);
      }
      const back = await start("b", { seeds: addresses(a) });
      await back.membership.becameActive;
      assert.equal(back.timesLogged(out), 0);
    });

    test("is not admitted if its settings name the address of the original", { timeout }, async () => {
      const { a, b } = await twoAndCopy();
      const copy = await startCopy({ seeds: addresses(a), advertisePeer: b.address });
      await until(() => copy.timesLogged(out) === 1);
      await kill(copy);
    });

    test("is not admitted if both advertise one host name with two addresses", { timeout }, async () => {
      const a = await start("a", { bootstrapExpect: 1, resolve });
      await a.membership.found;
      const b = await start("b", { seeds: addresses(a), host: "127.0.0.3" });
      await b.membership.found;
      await until(async () => (await fs.readFile(`${folder}/b/found`).catch(() => "")).length > 0);
      await fs.cp(`${folder}/b`, `${folder}/copy`, { recursive: true });
      const copy = await startCopy({
        host: "127.0.0.2",
        port: b.port,
        seeds: addresses(a),
        advertisePeer: `localhost:${b.port}`,
      });
      await until(() => copy.timesLogged(out) === 1);

      async function resolve(host: string): Promise<readonly string[]> {
        return host === "localhost" ? ["127.0.0.2", "127.0.0.3"] : [host];
      }
    });

    test("exits when it discovers the original, if it was admitted while the original was unreachable", {
      timeout,
    }, async () => {
      const { a, b } = await twoAndCopy();
      let isCut = true;
      const resolve = async () => (isCut ? Promise.reject(new Error("no such name")) : ["127.0.0.1"]);
      const copy = await startCopy({ seeds: [`nodes.test:${a.port}`], resolve });
      await copy.membership.becameActive;
      isCut = false;
      await until(() => copy.timesLogged(out) === 1);
      assert.equal(b.timesLogged(out), 0);
      await until(() => a.membership.addressOf("b") === `http://${b.address}`);
      await kill(copy);
      assert.equal((await startCopy({ seeds: addresses(a) })).timesLogged(out), 1);
    });
  });

  test("a data folder that was moved rather than copied is admitted, even if another node has its old address", {
    timeout,
  }, async () => {
    const { a, b } = await twoOfOne();
    await kill(b);
    // Another node has the old address by now.
    const c = await start("c", { seeds: addresses(a), port: b.port });
    await c.membership.found;
    await fs.rename(`${folder}/b`, `${folder}/moved`);
    const moved = await start("b", { seeds: addresses(a, c), folder: `${folder}/moved` });
    await moved.membership.becameActive;
    const isThere = new RegExp(`^Node "b" at ${moved.address} (is up|has restarted or changed its address)`);
    await until(() => a.timesLogged(isThere) > 0 && c.timesLogged(isThere) > 0);
    // The old process still runs, as on a host whose volume was moved to another one.
    await fs.rename(`${folder}/moved`, `${folder}/volume`);
    const next = await start("b", { seeds: addresses(a, c), folder: `${folder}/volume` });
    await until(() => next.timesLogged(/^Staying out of the cluster for now: .* two processes run as node "b"/) === 1);
    await kill(moved);
    await next.membership.becameActive;
  });

  test("a second process on a data folder in use exits, and the first one keeps the folder", {
    timeout,
  }, async () => {
    const { a, b } = await twoOfOne();
    const second = await start("b", { seeds: addresses(a), folder: `${folder}/b` });
    await until(
      () => second.timesLogged(/^The data folder .* is in use by another process, which other nodes reach at/) === 1,
    );
    await kill(second);
    await kill(b);
    await (await start("b", { seeds: addresses(a) })).membership.becameActive;
  });

  test("a large clock skew is logged", { timeout }, async () => {
    const a = await start("a", { bootstrapExpect: 1, aheadSeconds: -5 });
    const b = await start("b", { seeds: addresses(a), aheadSeconds: -4.5 });
    const c = await start("c", { seeds: addresses(a) });
    await Promise.all([b.membership.found, c.membership.found]);
    await until(
      () =>
        c.timesLogged(
          /^The clock of node "a" at .* is [2-5]\.\d s behind this node's clock\. Synchronize both clocks with a time server$/,
        ) === 1,
    );
    await until(() => a.timesLogged(/^The clock of node "c" at .* is [2-5]\.\d s ahead of this node's/) === 1);
    assert.equal(a.timesLogged(/clock of node "b"/), 0);
  });

  test("an even number of voters causes a warning", { timeout }, async () => {
    const a = await start("a", { bootstrapExpect: 4 });
    assert.equal(a.timesLogged(/^A cluster of 4 voters survives no more failures than one of 3/), 1);
  });
});

describe("unexpected callers at the peer port", () => {
  let folder = "";
  let node: MemberNode;

  beforeEach(async () => {
    folder = await temporaryFolder();
    node = await MemberNode.start("a", { folder, bootstrapExpect: 1 });
    await node.membership.found;
  });

  afterEach(async () => {
    await node.kill();
    await fs.rm(folder, { recursive: true });
  });

  const cases: readonly { readonly name: string; readonly bytes: string }[] = [
    { name: "bytes of no protocol", bytes: "\0\x01\x02 this is no HTTP at all\r\n\r\n" },
    { name: "a request of HTTP/1.1", bytes: "GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n" },
    { name: "HTTP/2 that ends in nonsense", bytes: `PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n${"nonsense".repeat(20)}` },
  ];
  for (const { name, bytes } of cases) {
    const isReported = !("Deno" in globalThis && bytes.startsWith("PRI"));
    const skip = unless(isReported, "Deno doesn't report unreadable frames to the server");
    test(`${name}: rejected, and logged once`, { timeout, ...skip }, async () => {
      for (let i = 0; i < 20; i++) await sendRaw(node.port, bytes);
      await until(() => node.timesLogged(/^127\.0\.0\.1 (sent|requested) .* the peer port/) === 1);
    });
  }

  test("an invalid message, and a node of another version: rejected, and logged once", { timeout }, async () => {
    const session = new Http2Session(`http://${node.address}`);
    const transport = createConnectTransport({
      ...{ baseUrl: `http://${node.address}`, httpVersion: "2", sessionManager: session },
    });
    const client = createClient(PeerService, transport);
    for (let i = 0; i < 20; i++) {
      await assert.rejects(client.greet({ greeting: { protocol: 9, nodeId: "z", version: "7.0" } }), {
        code: Code.Unimplemented,
        rawMessage:
          'The node "z" of version "7.0" can\'t connect to this node: it uses version 9 of the peer protocol, but this node uses version 1',
      });
      await assert.rejects(client.greet({ greeting: { protocol: 1, nodeId: "a/b", version: "7.0" } }), {
        code: Code.InvalidArgument,
      });
      const stream = await session.request(
        "POST",
        "/tailrace.peer.v1.PeerService/Greet",
        { "content-type": "application/proto" },
        {},
      );
      stream.end(Buffer.from("nonsense"));
      const status = await new Promise((resolve) => stream.once("response", (headers) => resolve(headers[":status"])));
      assert.equal(status, 500);
    }
    session.close();
    assert.equal(
      node.timesLogged(
        /^127\.0\.0\.1 sent a request to the peer port .*: it uses version 9 of the peer protocol, but this node uses version 1$/,
      ),
      1,
    );
    assert.equal(node.timesLogged(/^127\.0\.0\.1 (sent|requested) .* the peer port/), 1);
  });

  test("a request that needs a cluster gets a retryable error until there is one", { timeout }, async () => {
    const fresh = await MemberNode.start("b", { folder: `${folder}/b` });
    const session = new Http2Session(`http://${fresh.address}`);
    const transport = createConnectTransport({
      ...{ baseUrl: `http://${fresh.address}`, httpVersion: "2", sessionManager: session },
    });
    await assert.rejects(createClient(PeerService, transport).call({}), { code: Code.Unavailable });
    session.close();
    await fresh.kill();
  });
});

/** Sends data to a port, and resolves when the connection has closed. */
async function sendRaw(port: number, bytes: string): Promise<void> {
  const socket = net.connect(port, "127.0.0.1");
  socket.on("error", () => {});
  socket.resume();
  socket.write(Buffer.from(bytes, "latin1"));
  socket.setTimeout(500, () => socket.destroy());
  await new Promise((resolve) => socket.once("close", resolve));
}
