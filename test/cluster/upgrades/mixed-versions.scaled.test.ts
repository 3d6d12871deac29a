/**
 * A rolling upgrade from the released version. A mixed-version cluster accepts appends throughout, loses none, and
 * never stores a producer's batch twice.
 */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as path from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { withClient } from "../../../src/cli/common/connection.ts";
import { appendBatch } from "../../../src/client/append/append.ts";
import { Appender } from "../../../src/client/append/appender.ts";
import { ClusterService } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { Form, ReadRequestSchema, ReadResponseSchema } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { RecordsSchema } from "../../../src/wire/gen/tailrace/v1/record_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { storedEntries } from "../../protocols/support/audited-node.ts";
import { Credentials, RpcCaller } from "../../protocols/support/secured-node.ts";
import type { TestAuthority } from "../../support/certificates.ts";
import { runCli, untilPrints } from "../../support/cli.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import type { ClusterNode, NodeOptions } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { longTest } from "../../support/long.ts";
import { cliCommand } from "../../support/node-process.ts";
import { needsRelease } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { payloadOf } from "../../support/streams.ts";
import { until, waitMaxMs } from "../../support/until.ts";
import { connect, type Protocol, protocols } from "../support/cluster-client.ts";
import { lead, untilReported } from "../support/servers.ts";

/** The command line of the released version. */
const released = releasedProgram();

/** Released nodes have no certificates, so a node that authenticates its callers must accept peers without one. */
async function securedApi(authority: TestAuthority): Promise<Partial<NodeOptions>> {
  const args = ["--insecure-no-tls", "--insecure-no-authentication"];
  return { serverCertificate: await authority.server(), clientCa: authority.ca, ca: authority.pem, args };
}

const options = {
  ...needsRelease(),
  timeout: 300_000,
};

longTest("nodes are upgraded one after the other while clients append", options, async () => {
  await using cluster = await startCluster({ nodes: 3, program: released });
  const { nodes } = cluster;
  const writer = new Writer(nodes);
  await writer.take(20);
  for (const node of nodes) {
    assert.equal(await node.end("SIGTERM"), 0);
    await writer.take(20);
    await node.restart({ program: cliCommand });
    await writer.take(20);
  }
  const count = await writer.stop();
  for (const { url } of nodes) {
    await until(async () => {
      const { stdout } = await runCli(url, ["read", "upgraded", "--consistency", "linearizable"]);
      const lines = stdout.toString().trim().split("\n");
      // A line whose response was lost is sent again.
      const once = lines.filter((line, at) => line !== lines[at - 1]);
      return once.length === count && once.every((line, at) => line === String(at));
    });
  }
  for (const node of nodes) assert.equal(await node.end("SIGTERM"), 0, node.output);
});

/** The tests of this cluster build on each other, and upgrade its last node. */
let mixed: Promise<Cluster> | undefined;
after(async () => (await mixed)?.close());

async function mixedCluster() {
  mixed ??= startCluster({ nodes: ["n0", "n1", { id: "n2", program: released }] });
  const cluster = await mixed;
  return { nodes: cluster.nodes, first: cluster.node(0), second: cluster.node(1), old: cluster.node(2) };
}

longTest("released and new nodes forward requests to each other, and store each batch once", options, async () => {
  const { nodes, old, first: current } = await mixedCluster();
  const leaders = new Map([
    ["led-by-released", old],
    ["led-by-new", current],
  ]);
  for (const [stream, leader] of leaders) {
    const { client, close } = connect("gRPC", leader.url);
    await client.streams.createStream({ name: stream });
    close();
    await lead(leader, stream);
  }
  await readThroughOthers(nodes, { old, current });
  const producers = [...leaders.keys()].flatMap((stream) =>
    nodes.flatMap(({ url }) =>
      [...protocols, "AppendStream" as const].map((by) => new ProducerLoad({ stream, url, by })),
    ),
  );
  const progress = async () => {
    const before = producers.map(({ acknowledged }) => acknowledged);
    const hasMore = () => producers.every(({ acknowledged }, at) => acknowledged >= (before[at] ?? 0) + 10);
    await Promise.race([until(hasMore), ...producers.map(({ running }) => running)]);
  };
  await progress();
  // Requests in flight arrive at a leader of the other version.
  await Promise.all([lead(current, "led-by-released"), lead(old, "led-by-new")]);
  await progress();
  for (const producer of producers) await producer.stop();
  for (const stream of leaders.keys()) {
    for (const { url } of nodes) {
      const { stdout } = await runCli(url, ["read", stream, "--consistency", "linearizable"]);
      const lines = stdout.toString().trim().split("\n");
      for (const { name, acknowledged } of producers.filter((producer) => producer.stream === stream)) {
        const stored = lines.filter((line) => line.startsWith(`${name} `));
        assert.deepEqual(
          stored,
          Array.from({ length: acknowledged }, (_, at) => `${name} ${at}`),
        );
      }
    }
  }
});

/** The number of streams with a single replica. There are more of them than nodes. */
const streamsOnOneNode = 6;
/**
 * With these records, a batch has the largest size that the released version accepts. Such a batch exceeds gRPC's
 * default message limit of 4 MiB.
 */
const largeValues = Array.from({ length: 8 }, (_, at) => String(at).repeat((512 << 10) - 16));
const messageMaxBytes = 4 << 20;

/** Reads single-replica streams through every node. Responses from `current` must fit gRPC's default size limit. */
async function readThroughOthers(
  nodes: readonly ClusterNode[],
  { old, current }: { readonly old: ClusterNode; readonly current: ClusterNode },
): Promise<void> {
  const { client, close } = connect("gRPC", old.url);
  const written = new Map<string, readonly string[]>();
  for (let number = 0; number < streamsOnOneNode; number++) {
    const name = `on-one-node/${number}`;
    await client.streams.createStream({ name, settings: { replicationFactor: 1n } });
    const append = (values: readonly string[]) => client.log.append({ stream: name, batch: payloadOf(...values) });
    try {
      await append(largeValues);
      written.set(name, largeValues);
    } catch (error) {
      // The stream is on a node of the current version, which rejects a batch this large.
      assert.equal(ConnectError.from(error).code, Code.ResourceExhausted);
      await append(["small"]);
      written.set(name, ["small"]);
    }
  }
  close();
  assert.deepEqual(new Set([...written.values()].map(({ length }) => length)), new Set([1, largeValues.length]));
  for (const node of nodes) {
    const maxBytes = node === current ? messageMaxBytes : Number.POSITIVE_INFINITY;
    for (const form of [Form.UNSPECIFIED, Form.PAYLOAD]) {
      for (const [stream, values] of written) {
        assert.deepEqual(await valuesIn(node.url, { stream, form, maxBytes }), values);
      }
    }
  }
}

interface ValuesRequest {
  readonly stream: string;
  readonly form: Form;
  /** Limit for each response. */
  readonly maxBytes: number;
}

async function valuesIn(url: string, { stream, form, maxBytes }: ValuesRequest): Promise<string[]> {
  const values: string[] = [];
  for (let isCaughtUp = false; !isCaughtUp;) {
    const start = { at: { case: "offset", value: BigInt(values.length) } } as const;
    const response = await fetch(`${url}/tailrace.v1.LogService/Read`, {
      method: "POST",
      headers: { "content-type": "application/proto" },
      body: toBinary(ReadRequestSchema, create(ReadRequestSchema, { stream, start, form })),
    });
    const message = new Uint8Array(await response.arrayBuffer());
    assert.equal(response.status, 200, Buffer.from(message).toString());
    assert.ok(message.length <= maxBytes, `${message.length} bytes`);
    const { batches, nextOffset, highWatermark } = fromBinary(ReadResponseSchema, message);
    for (const { payload, skip, records } of batches) {
      const given = form === Form.PAYLOAD ? fromBinary(RecordsSchema, payload).records.slice(skip) : records;
      values.push(...given.map(({ value }) => Buffer.from(value).toString()));
    }
    assert.equal(nextOffset, BigInt(values.length));
    isCaughtUp = nextOffset === highWatermark;
  }
  return values;
}

test("cursors and groups are unavailable while a released node leads _consumers", options, async () => {
  const { first, second, old } = await mixedCluster();
  const waits = /older version.*Upgrade all nodes/;
  await untilPrints(second, ["append", "orders", "--producer", "a"], /^appended/, "a\nb\nc\n");
  await lead(old, "_meta");
  await untilPrints(first, ["cursors", "set", "orders", "billing", "1"], waits);
  await lead(first, "_meta");
  await untilPrints(second, ["cursors", "set", "orders", "billing", "1"], /^set billing/);
  await lead(old, "_consumers");
  await untilPrints(first, ["cursors", "show", "orders", "billing"], waits);
  await untilPrints(first, ["cursors", "set", "orders", "billing", "2"], waits);
  await untilPrints(first, ["cursors", "ls"], waits);
  await untilPrints(first, ["groups", "ls"], waits);
  await untilPrints(first, ["groups", "set", "orders", "billing", "--lease", "1m"], waits);
  await assert.rejects(receiveAt(first), /older version/);
});

function receiveAt({ url }: ClusterNode) {
  return withClient(url, ({ consumers }) => consumers.receiveRecords({ stream: "orders", group: "billing" }));
}

test("the first access policy waits until the last node is upgraded, which has kept the cursors", options, async () => {
  const { nodes, first, second, old } = await mixedCluster();
  const allow = async ({ url }: ClusterNode) => {
    const { code, stdout, stderr } = await runCli(url, ["acl", "allow", "anonymous", "administer"]);
    return { code, stdout: stdout.toString(), stderr };
  };
  const rejected = async (node: ClusterNode, why: string) => {
    const { code, stderr } = await allow(node);
    assert.equal(code, 1);
    assert.ok(
      stderr.includes(
        `Cannot set the access policy: all nodes must confirm support for this feature, and these nodes can't: ${why}`,
      ),
      stderr,
    );
  };
  for (const node of [first, second])
    await untilReported(node, "the old version is known", ({ servers }) =>
      servers.some(({ version }) => version === "0.1.0"),
    );
  // The error names the old node, whichever version leads.
  for (const leader of [old, first]) {
    await lead(leader, "_meta");
    for (const asked of [first, second]) await rejected(asked, "n2 (version 0.1.0).");
  }
  assert.equal(await old.end("SIGTERM"), 0);
  await rejected(second, "n2 (doesn't answer).");

  await old.restart({ program: cliCommand });
  await lead(old, "_consumers");
  await untilPrints(first, ["cursors", "show", "orders", "billing", "--json"], /"offset":1,/);
  assert.equal((await receiveAt(first)).records.length, 3);
  const { code, stdout } = await allow(second);
  assert.deepEqual(
    [code, stdout],
    [0, '+ { "subject": "anonymous", "allow": ["administer"] }\nthe access policy has version 1\n'],
  );
  const shown = async ({ url }: ClusterNode) => (await runCli(url, ["acl", "show", "--json"])).stdout.toString();
  const policy = { roles: {}, rules: [{ subject: "anonymous", allow: ["administer"] }] };
  for (const node of nodes) assert.deepEqual(JSON.parse(await shown(node)), { version: 1, policy });

  // The released version must not start again, because it would lose the policy.
  assert.equal(await old.end("SIGTERM"), 0);
  await endsBecauseOfMeta(old);
  await old.restart({ program: cliCommand });
  for (const node of nodes) assert.deepEqual(JSON.parse(await shown(node)), { version: 1, policy });
  for (const node of nodes) assert.equal(await node.end("SIGTERM"), 0, node.output);
});

test(
  "a released node only replicates the audit stream, and the first access token waits for its upgrade",
  options,
  async () => {
    const root = temporaryFolder();
    const known = await Credentials.create(path.join(root, "certs"));
    const admin = await known.certificate("root", { roles: ["admin"] });
    const secured = await securedApi(known.authority);
    await using cluster = await startCluster({
      nodes: [
        { id: "n0", ...secured },
        { id: "n1", program: released },
      ],
    });
    const { nodes } = cluster;
    const [first, old] = nodes;
    assert.ok(first && old);
    const output = () => nodes.map((node) => node.output).join("\n");
    const caller = new RpcCaller(first.url, "gRPC", admin);
    const create = async (name: string) => {
      assert.equal((await caller.call(StreamService.method.createStream, { name })).error, undefined);
    };
    const ledBy = (to: string, stream = "_audit") =>
      until(async () => {
        const { error } = await caller.call(ClusterService.method.transferLeadership, { stream, to });
        return error === undefined;
      }, output);
    const created = async () => {
      const entries = await storedEntries(first.url, admin);
      return entries.filter(({ operation }) => operation === "create").map(({ stream }) => stream);
    };
    // A released node can't create the audit stream.
    await ledBy("n0", "_meta");
    await create("a");
    await until(async () => (await created()).length === 1, output);
    await ledBy("n1");
    await create("b");
    await until(() => first.output.includes("Cannot append to the stream _audit"), output);
    assert.deepEqual(await created(), ["a"]);
    await ledBy("n0");
    await until(async () => (await created()).length === 2, output);
    assert.deepEqual(await created(), ["a", "b"]);
    caller.close();

    const { authority } = known;
    const { cert, key } = authority.write(
      "root",
      await authority.make({ kind: "client", name: "root", roles: ["admin"] }),
    );
    const createToken = () => {
      const files = ["--ca", authority.ca, "--cert", cert, "--key", key];
      return runCli(first.url, ["tokens", "create", "--allow", "read", "--streams", "*", ...files]);
    };
    const { code, stderr } = await createToken();
    assert.equal(code, 1);
    const why = "all nodes must confirm support for this feature, and these nodes can't: n1 (version 0.1.0).";
    assert.ok(stderr.includes(`Cannot create an access token: ${why}`), stderr);
    assert.equal(await old.end("SIGTERM"), 0);

    await old.restart({ program: cliCommand });
    const token = await createToken();
    assert.equal(token.code, 0, token.stderr);
    // The released version must not start again, because it would lose the tokens.
    assert.equal(await old.end("SIGTERM"), 0);
    await endsBecauseOfMeta(old);
  },
);

interface LoadPlace {
  readonly stream: string;
  readonly url: string;
  /** The protocol of unary appends, or one AppendStream call by gRPC. */
  readonly by: Protocol | "AppendStream";
}

/** Pause between the appends of a client. Without it, the clients would saturate the nodes. */
const appendEveryMs = 25;

/** Appends numbered batches at one node, as a producer. */
class ProducerLoad {
  readonly stream: string;
  readonly name: string;
  /** Rejects if an append fails permanently. */
  readonly running: Promise<void>;
  acknowledged = 0;
  #isStopping = false;

  constructor(place: LoadPlace) {
    this.stream = place.stream;
    this.name = `${place.by}@${place.url}`;
    this.running = place.by === "AppendStream" ? this.#pipeline(place) : this.#run(place, place.by);
  }

  stop(): Promise<void> {
    this.#isStopping = true;
    return this.running;
  }

  async #pipeline({ stream, url }: LoadPlace): Promise<void> {
    const { client, close } = connect("gRPC", url);
    const onAppended = () => {
      this.acknowledged += 1;
    };
    const appender = new Appender(client, { stream, producer: { id: randomBytes(16) }, triesMax: 30, onAppended });
    try {
      for (let sent = 0; !this.#isStopping; sent++) {
        await appender.send({ payload: payloadOf(`${this.name} ${sent}`), records: 1 });
        await sleep(appendEveryMs);
      }
      await appender.finish();
    } finally {
      close();
    }
  }

  async #run({ stream, url }: LoadPlace, protocol: Protocol): Promise<void> {
    const { client, close } = connect(protocol, url);
    const id = randomBytes(16);
    try {
      while (!this.#isStopping) {
        const sequence = this.acknowledged;
        const payload = payloadOf(`${this.name} ${sequence}`);
        await appendBatch(client, { stream, payload, producer: { id, sequence } });
        this.acknowledged += 1;
        await sleep(appendEveryMs);
      }
    } finally {
      close();
    }
  }
}

/** Appends consecutive numbers, and retries each until a node acknowledges it. */
class Writer {
  readonly #nodes: readonly ClusterNode[];
  readonly #running: Promise<void>;
  #isStopping = false;
  #acknowledged = 0;

  constructor(nodes: readonly ClusterNode[]) {
    this.#nodes = nodes;
    this.#running = this.#write();
  }

  /** Resolves when this many more appends are acknowledged. */
  async take(count: number): Promise<void> {
    const end = this.#acknowledged + count;
    await until(() => this.#acknowledged >= end);
  }

  async stop(): Promise<number> {
    this.#isStopping = true;
    await this.#running;
    return this.#acknowledged;
  }

  async #write(): Promise<void> {
    for (let tries = 0; !this.#isStopping; tries++) {
      const url = this.#nodes[tries % this.#nodes.length]?.url;
      const headers = { "content-type": "text/plain" };
      const request = {
        method: "POST",
        headers,
        body: String(this.#acknowledged),
        signal: AbortSignal.timeout(waitMaxMs),
      };
      const answer = await fetch(`${url}/v1/streams/upgraded/records`, request).catch(() => undefined);
      await answer?.arrayBuffer().catch(() => undefined);
      if (answer?.ok) this.#acknowledged += 1;
      await sleep(appendEveryMs);
    }
  }
}

/** A released node exits when it reads an entry of a new kind. That may be just before or just after it is ready. */
async function endsBecauseOfMeta(node: ClusterNode): Promise<void> {
  node.start({ program: released });
  await node.process.ended;
  assert.match(node.process.output(), /Cannot read the catalogue of streams in _meta/);
}
