/** A peer port with certificates serves only the nodes of its cluster, and each only under its own id. */

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import * as http2 from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { pipeline } from "node:stream";
import { after, before, describe, test } from "node:test";
import type { TLSSocket } from "node:tls";
import { create, toBinary } from "@bufbuild/protobuf";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { encodeCaller } from "../../../src/access/caller.ts";
import { serialNumberOf } from "../../../src/access/serial-number.ts";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { forwardedCallerHeader, forwardedHeader } from "../../../src/protocol/forwarded-headers.ts";
import {
  CallRequestSchema,
  GossipService,
  JoinRequestSchema,
  PeerService,
  SessionRequestSchema,
} from "../../../src/wire/gen/tailrace/peer/v1/peer_pb.ts";
import type { Entry } from "../../protocols/support/audited-node.ts";
import { envelope, type RawAnswer, rawRequest } from "../../protocols/support/raw-call.ts";
import { type CertificateFiles, TestAuthority } from "../../support/certificates.ts";
import { runCli } from "../../support/cli.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand, type NodeProcess, ServerProcess, startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";

const folder = temporaryFolder();
let authority: TestAuthority;
let other: TestAuthority;
let node: NodeProcess;
let peerUrl = "";

before(
  async () => {
    authority = await TestAuthority.create(path.join(folder, "certs"));
    other = await TestAuthority.create(path.join(folder, "other"));
    const [port] = await freePorts("127.0.0.1", 1);
    peerUrl = `https://127.0.0.1:${port}`;
    const cluster = ["--node-id", "n1", "--peer-listen", `127.0.0.1:${port}`, "--bootstrap-expect", "1"];
    const args = [...cluster, ...peerFlags(await authority.peer("n1"), authority)];
    node = await startNode({ data: path.join(folder, "n1"), args });
  },
  { timeout: 60_000 },
);
after(async () => assert.equal(await node.end("SIGTERM"), 0));

function peerFlags({ cert, key }: CertificateFiles, { ca }: TestAuthority): string[] {
  return ["--peer-cert", cert, "--peer-key", key, "--peer-ca", ca];
}

/** Makes a request to the peer port with a certificate, or without. */
function ask(
  path: string,
  files: CertificateFiles | undefined,
  headers = {},
  body: Uint8Array = new Uint8Array(),
  url = peerUrl,
) {
  const own = files && { cert: readFileSync(files.cert), key: readFileSync(files.key) };
  const session = http2.connect(url, { ca: authority.pem, ...own });
  return rawRequest(url, { path, headers: { "content-type": "application/proto", ...headers }, body }, session);
}

const forwarded = { path: "/tailrace.v1.StreamService/ListStreams", headers: { [forwardedHeader]: "n2" } };

describe("requests to the peer port", () => {
  const strangers = {
    "without a certificate": { files: async () => undefined, why: /it has no certificate/ },
    "with a certificate of another authority": { files: () => other.peer("n2"), why: /its certificate is not trusted/ },
    "with a client's certificate": { files: () => authority.client("admin"), why: /not a node certificate/ },
    "with a server's certificate": { files: () => authority.server(), why: /its certificate is not trusted/ },
  };
  const rpcs = [PeerService, GossipService].flatMap(({ typeName, methods }) =>
    methods.map(({ name }) => ({ path: `/${typeName}/${name}`, headers: {} })),
  );
  for (const [name, { files, why }] of Object.entries(strangers))
    test(`${name}, are all rejected`, { timeout: 60_000 }, async () => {
      const certificate = await files();
      for (const { path, headers } of [...rpcs, forwarded, { path: "/metrics", headers: {} }]) {
        const { status, body } = await ask(path, certificate, headers);
        assert.equal(status, 401, path);
        assert.match(body.toString(), why, path);
      }
    });

  test("are rejected if a node claims to be another node", { timeout: 60_000 }, async () => {
    const files = await authority.peer("n2");
    const { stdout } = await runCli(node.url, ["cluster", "status"]);
    const [, clusterId = ""] = /^cluster ([0-9a-f]+),/.exec(stdout.toString()) ?? [];
    const sender = { clusterId, nodeId: "n3" };
    const messages = {
      "PeerService/Call": toBinary(CallRequestSchema, create(CallRequestSchema, sender)),
      "PeerService/Join": toBinary(JoinRequestSchema, create(JoinRequestSchema, sender)),
    };
    const says = ({ body }: RawAnswer) =>
      assert.match(body.toString(), /certificate of node n2 is not valid for (node )?n3/);
    for (const [rpc, message] of Object.entries(messages))
      says(await ask(`/tailrace.peer.v1.${rpc}`, files, {}, message));
    const hello = toBinary(
      SessionRequestSchema,
      create(SessionRequestSchema, { hello: { ...sender, diskId: "0".repeat(32) } }),
    );
    const stream = { "content-type": "application/connect+proto" };
    says(await ask("/tailrace.peer.v1.PeerService/Session", files, stream, envelope(hello)));
    says(await ask(forwarded.path, files, { [forwardedHeader]: "n3" }));
  });
});

const serialOf = (pem: string | Buffer) => `serial:${new X509Certificate(pem).serialNumber}`;

async function acl(...args: string[]): Promise<void> {
  const { code, stderr } = await runCli(node.url, ["acl", ...args]);
  assert.equal(code, 0, stderr);
}

test("the audit counts requests from non-nodes, and from nodes that use another node's id", {
  timeout: 60_000,
}, async () => {
  const [port] = await freePorts("127.0.0.1", 1);
  const url = `https://127.0.0.1:${port}`;
  const server = await authority.server("audited");
  const knows = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca];
  const peer = [
    "--node-id",
    "n4",
    "--peer-listen",
    `127.0.0.1:${port}`,
    ...peerFlags(await authority.peer("n4"), authority),
  ];
  const audited = await startNode({ data: path.join(folder, "n4"), args: [...knows, ...peer], ca: authority.pem });
  const [client, other] = [await authority.client("billing"), await authority.peer("n5")];
  const join = toBinary(JoinRequestSchema, create(JoinRequestSchema, { clusterId: "", nodeId: "n6" }));
  for (let at = 0; at < 10; at++) {
    await ask(forwarded.path, undefined, forwarded.headers, undefined, url);
    await ask(forwarded.path, client, forwarded.headers, undefined, url);
    await ask("/tailrace.peer.v1.PeerService/Join", other, {}, join, url);
  }
  assert.equal(await audited.end("SIGTERM"), 0);
  const lines = audited.output().split("\n");
  const entries = lines.flatMap((line): Entry[] => (line.includes('"audit":') ? [JSON.parse(line).audit] : []));
  const numberOf = ({ cert }: CertificateFiles) => serialNumberOf(new X509Certificate(readFileSync(cert)).serialNumber);
  const method = "request to the peer port";
  // The first request of each kind gets its own entry. The other nine are counted in a second entry.
  const expected = [
    { subject: "", serial: "", outcome: "unauthenticated", why: "it has no certificate" },
    {
      subject: "cert:billing",
      serial: numberOf(client),
      outcome: "unauthenticated",
      why: "its certificate is not a node certificate",
    },
    { subject: "cert:n5", serial: numberOf(other), outcome: "permission_denied", why: "" },
  ];
  assert.deepEqual(
    entries.map(({ subject, serial, outcome, why, method, address, count }) => ({
      subject,
      serial,
      outcome,
      why,
      method,
      address,
      count,
    })),
    [1, 9].flatMap((count) => expected.map((entry) => ({ ...entry, method, address: "127.0.0.1", count }))),
  );
});

test("blocked certificates of nodes and of clients are rejected at the peer port, and their open calls end", {
  timeout: 60_000,
}, async () => {
  const files = await authority.peer("n2");
  const { certificate: client } = await authority.make({ kind: "client", name: "a", roles: ["admin"] });
  const subject = { name: "cert:a", roles: ["admin"], isAdministrator: true };
  const identity = encodeCaller({
    subject: { ...subject, serialNumber: serialNumberOf(new X509Certificate(client).serialNumber) ?? "" },
    expiresAtMicros: Number.MAX_SAFE_INTEGER,
  });
  const list = (headers = {}) => ask(forwarded.path, files, { ...forwarded.headers, ...headers });
  assert.equal((await list({ [forwardedCallerHeader]: identity })).status, 200);
  const { stdout } = await runCli(node.url, ["cluster", "status"]);
  const [, clusterId = ""] = /^cluster ([0-9a-f]+),/.exec(stdout.toString()) ?? [];
  const hello = create(SessionRequestSchema, { hello: { clusterId, nodeId: "n2", diskId: "0".repeat(32) } });
  const session = openSession(files, envelope(toBinary(SessionRequestSchema, hello)));
  await session.answered;

  await acl("allow", "anonymous", "observe,administer");
  await acl("block", serialOf(client));
  const rejected = await list({ [forwardedCallerHeader]: identity });
  assert.match(rejected.body.toString(), /blocks the certificate with the serial number/);
  assert.equal((await list()).status, 200);
  const own = serialOf(readFileSync(path.join(folder, "certs", "peer-n1.crt")));
  const { code, stderr } = await runCli(node.url, ["acl", "block", own]);
  assert.equal(code, 1);
  assert.match(stderr, /it blocks the peer certificate of n1, and the cluster would have no majority of its voters/);
  await acl("block", serialOf(readFileSync(files.cert)));
  // The connection is closed, so that the blocked node reconnects with its new certificate, if it has one.
  await session.closed;
  const stranger = await list();
  assert.equal(stranger.status, 401);
  assert.match(stranger.body.toString(), /the access policy blocks its certificate/);
});

test("a node keeps its certificate when the files are replaced with another node's certificate", {
  timeout: 60_000,
}, async () => {
  const own = path.join(folder, "certs", "peer-n1");
  const before = ["crt", "key"].map((kind) => readFileSync(`${own}.${kind}`));
  const { certificate, key } = await authority.make({ kind: "peer", nodeId: "n3", hosts: [] });
  authority.write("peer-n1", { certificate, key });
  const why = /Ignoring the changed certificate files: .* belongs to node n3, but this is node n1\. Create one with/;
  await node.until("it logged the reason", () => why.test(node.output()) || undefined);
  const session = http2.connect(peerUrl, { ca: authority.pem });
  await once(session, "connect");
  const { subject } = (session.socket as TLSSocket).getPeerCertificate();
  session.destroy();
  assert.equal(subject.CN, "n1");
  for (const [at, kind] of ["crt", "key"].entries()) writeFileSync(`${own}.${kind}`, before[at] ?? "");
});

/** Opens a long-lived call, as a follower does. */
function openSession({ cert, key }: CertificateFiles, hello: Uint8Array) {
  const own = { ca: authority.pem, cert: readFileSync(cert), key: readFileSync(key) };
  const connection = http2.connect(peerUrl, own);
  connection.on("error", () => {});
  const stream = connection.request({
    ...{ ":method": "POST", ":path": "/tailrace.peer.v1.PeerService/Session" },
    "content-type": "application/connect+proto",
  });
  stream.on("error", () => {});
  stream.write(hello);
  const answered = new Promise((resolve) => stream.once("data", resolve));
  const closed = new Promise((resolve) => connection.once("close", resolve));
  return { answered, closed };
}

test("a node at the address of another node is not mistaken for it", { timeout: 120_000 }, async () => {
  const ports = await freePorts("127.0.0.1", 2);
  const seeds = ports.map((port) => `127.0.0.1:${port}`).join(",");
  const start = async (id: string, port = 0) => {
    const cluster = [
      "--node-id",
      id,
      "--peer-listen",
      `127.0.0.1:${port}`,
      "--seeds",
      seeds,
      "--bootstrap-expect",
      "2",
    ];
    const args = [...cluster, ...peerFlags(await authority.peer(id), authority)];
    return await startNode({ data: path.join(folder, `pair-${id}`), args });
  };
  const [asking, replaced] = await Promise.all([start("a", ports[0]), start("b", ports[1])]);
  await replaced.end("SIGKILL");

  const { cert, key } = await authority.peer("c");
  const called = new Set<string>();
  const answers = connectNodeAdapter({
    routes: (router) => {
      router.service(PeerService, { health: () => ({ nodeId: "b", kind: "degraded", why: "made up" }) });
      router.service(GossipService, { gossip: () => ({}) });
    },
  });
  const files = { cert: readFileSync(cert), key: readFileSync(key), ca: authority.pem, requestCert: true };
  const impostor = http2.createSecureServer(files, (request, response) => {
    called.add(request.url);
    answers(request, response);
  });
  impostor.on("sessionError", () => {});
  await new Promise<void>((resolve) => impostor.listen(0, "127.0.0.1", resolve));
  const { port } = impostor.address() as net.AddressInfo;
  let ended = 0;
  const relay = net.createServer((socket) => {
    const onward = net.connect(port, "127.0.0.1");
    for (const [from, to] of [
      [socket, onward],
      [onward, socket],
    ] as const) {
      from.on("error", () => {});
      from.on("close", () => to.destroy());
      from.pipe(to);
    }
    socket.on("close", () => ended++);
  });
  await new Promise<void>((resolve) => relay.listen(ports[1], "127.0.0.1", resolve));
  // Replication has a connection of its own, which ends after the handshake.
  await until(async () => {
    assert.doesNotMatch(await (await fetch(`${asking.url}/v1/cluster`)).text(), /made up/);
    return called.has("/tailrace.peer.v1.PeerService/Health") && ended > 0;
  }, asking.output.bind(asking));
  const replication = ["Call", "Session", "Range", "Confirm"].map((name) => `/tailrace.peer.v1.PeerService/${name}`);
  assert.deepEqual(
    replication.filter((rpc) => called.has(rpc)),
    [],
  );
  await asking.end("SIGKILL");
  for (const server of [relay, impostor]) server.close();
});

describe("a node does not join", () => {
  const cases = {
    "without certificates": { flags: async () => [], why: /accepts only connections with TLS/ },
    "with a certificate of another authority": {
      flags: async () => peerFlags(await other.peer("n2"), authority),
      why: /its certificate is not trusted/,
    },
    "that trusts another authority": {
      flags: async () => peerFlags(await authority.peer("n2"), other),
      why: /has a certificate that is not trusted here/,
    },
  };
  for (const [name, { flags, why }] of Object.entries(cases))
    test(name, { timeout: 60_000 }, async () => {
      const stranger = serve(name, await flags());
      await stranger.until("it logged the reason", () => why.test(stranger.output()) || undefined);
      const { stdout } = await runCli(node.url, ["cluster", "status"]);
      assert.match(stdout.toString(), / 1 node, /);
      await stranger.end("SIGTERM");
    });

  test("and exits if it has the certificate of another node", { timeout: 60_000 }, async () => {
    const stranger = serve("another", peerFlags(await authority.peer("n3"), authority));
    assert.equal(await stranger.ended, 1);
    assert.match(
      stranger.output(),
      /belongs to node n3, but this is node n2\. Create one with "tailrace certs issue peer n2"/,
    );
  });

  function serve(name: string, flags: readonly string[]): ServerProcess {
    const listen = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--seeds", new URL(peerUrl).host];
    return new ServerProcess([
      ...[...cliCommand, "serve", "--data", path.join(folder, name), "--node-id", "n2"],
      ...[...listen, ...flags],
    ]);
  }
});

test("connections to a node end when its certificate is blocked", { timeout: 180_000 }, async () => {
  const [port = 0, proxyPort = 0] = await freePorts("127.0.0.1", 2);
  const taken = new Set<net.Socket>();
  const proxy = net.createServer((socket) => {
    taken.add(socket);
    pipeline(socket, net.connect(port, "127.0.0.1"), socket, () => {});
  });
  await new Promise<void>((resolve) => proxy.listen(proxyPort, "127.0.0.1", resolve));
  const files = await authority.peer("n4");
  const listen = ["--peer-listen", `127.0.0.1:${port}`, "--advertise-peer", `127.0.0.1:${proxyPort}`];
  const blocked = await startNode({
    data: path.join(folder, "blocked"),
    args: [
      ...["--node-id", "n4", "--role", "observer", "--seeds", new URL(peerUrl).host],
      ...[...listen, ...peerFlags(files, authority)],
    ],
  });
  const open = () => [...taken].filter(({ destroyed }) => !destroyed);
  await until(() => open().length > 0);
  await acl("allow", "anonymous", "observe,administer");
  const before = open();
  assert.ok(before.length > 0);
  await acl("block", serialOf(readFileSync(files.cert)));
  const beginMs = performance.now();
  await until(() => before.every(({ destroyed }) => destroyed));
  const tookMs = performance.now() - beginMs;
  // Closing takes half a second. The limit must stay well below 75 s, after which an idle connection closes anyway.
  assert.ok(tookMs < 15_000, `the connections ended after ${tookMs} ms`);
  await blocked.end("SIGKILL");
  proxy.close();
});
