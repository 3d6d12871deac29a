/** Renewal, blocks and expiry of peer certificates apply to the connections that are already open. */
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { pipeline } from "node:stream";
import { after, before, test } from "node:test";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { TestAuthority } from "../../support/certificates.ts";
import { runCli, startCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../../support/runtimes.ts";
import { until } from "../../support/until.ts";

const timeout = 240_000;
const programs = runtimePrograms.filter(({ runtime }) => runtime !== "deno" || hasDeno);
const ids = ["n1", "n2", "n3"];

before(() => compileForNode());
after(removeCompiled);

/**
 * Three voters, one on each runtime, with certificates of an intermediate authority. Their peer ports are behind
 * relays, which show the connections between them.
 */
async function startBehindRelays(trusted: "root" | "intermediate") {
  const folder = temporaryFolder();
  const { authority, root } = await TestAuthority.createIntermediate(path.join(folder, "certs"));
  const ca = path.join(folder, "trusted.crt");
  fs.writeFileSync(ca, trusted === "root" ? root : authority.pem);
  const issue = async (nodeId: string, lifetimeMs = 3_600_000) => {
    const { certificate, key } = await authority.make({ kind: "peer", nodeId, hosts: [] }, "valid", lifetimeMs);
    const chain = certificate.includes(authority.pem) ? certificate : certificate + authority.pem;
    const { serialNumber, validTo } = new X509Certificate(certificate);
    return { ...authority.write(nodeId, { certificate: chain, key }), serialNumber, expiresMs: Date.parse(validTo) };
  };
  const ports = await freePorts("127.0.0.1", 3 * ids.length);
  const sockets = new Set<net.Socket>();
  const relays = ids.map((_, at) => `127.0.0.1:${ports[3 * at + 2]}`);
  const optionsOf = async (id: string, at: number) => {
    const [port, peerPort = 0, relayPort = 0] = ports.slice(3 * at);
    const relay = net.createServer((socket) => {
      sockets.add(socket);
      pipeline(socket, net.connect(peerPort, "127.0.0.1"), socket, () => {});
    });
    await new Promise<void>((resolve) => relay.listen(relayPort, "127.0.0.1", resolve).unref());
    const { cert, key } = await issue(id);
    const args = ["--advertise-peer", `127.0.0.1:${relayPort}`];
    const program = programs[at % programs.length]?.program ?? [];
    return { id, port, seeds: relays, peerCertificate: { cert, key, ca }, args, program };
  };
  const cluster = await startCluster({ nodes: await Promise.all(ids.map(optionsOf)), folder });
  const { nodes } = cluster;
  const [first, , third] = nodes;
  assert.ok(first && third);
  /** Resolves with the new certificate once the node uses it. */
  const renew = async (id: string, lifetimeMs?: number) => {
    const node = cluster.node(id);
    const reloads = () => node.output.split("New connections between nodes use the changed ").length;
    const earlier = reloads();
    const issued = await issue(id, lifetimeMs);
    await until(
      () => reloads() !== earlier,
      () => node.output,
    );
    return issued;
  };
  const open = () => [...sockets].filter(({ destroyed }) => !destroyed);
  return { nodes, first, third, renew, open, end: () => cluster.close() };
}

async function run({ url }: ClusterNode, args: readonly string[], input = ""): Promise<void> {
  const { code, stderr } = await runCli(url, args, Buffer.from(input));
  assert.equal(code, 0, stderr);
}

/** Whether a node serves a record that is appended through `first` now. */
async function keepsUp(first: ClusterNode, { url }: ClusterNode): Promise<boolean> {
  const value = crypto.randomUUID();
  await until(async () => {
    const headers = { "content-type": "text/plain" };
    return (await fetch(`${first.url}/v1/streams/s/records`, { method: "POST", headers, body: value })).ok;
  });
  const signal = AbortSignal.timeout(5_000);
  const answer = await fetch(`${url}/v1/streams/s/records?consistency=linearizable`, { signal }).catch(() => {});
  return answer?.ok === true;
}

async function isReady({ url }: ClusterNode): Promise<boolean> {
  return (await fetch(`${url}/readyz`)).ok;
}

/** The node must have been ready before. Otherwise its not being ready says nothing about its connections. */
async function untilCutOff(first: ClusterNode, node: ClusterNode): Promise<void> {
  await until(
    async () => !(await isReady(node)),
    () => node.output,
  );
  assert.deepEqual([await keepsUp(first, node), await keepsUp(first, first)], [false, true]);
}

test("a renewal replaces all connections, and clients don't notice", { timeout }, async () => {
  const { nodes, first, renew, open, end } = await startBehindRelays("root");
  await run(first, ["streams", "create", "s", "--replication-factor", "1"]);
  const readers = nodes.map(({ url }) => startCli(url, ["read", "s", "--follow"]));
  const writers = nodes.map(({ url }) => startCli(url, ["append", "s"]));
  let rounds = 0;
  const appendThroughAll = async () => {
    for (const writer of writers) await writer.write(Buffer.from("a\n"));
    const bytes = ++rounds * 2 * writers.length;
    await until(
      () => readers.every((reader) => reader.stdoutBytes() === bytes),
      () => [...readers, ...writers].map((client) => client.stderr()).join(""),
    );
  };
  await appendThroughAll();
  const earlier = open();
  await Promise.all(ids.map((id) => renew(id)));
  await until(async () => {
    await appendThroughAll();
    return earlier.every(({ destroyed }) => destroyed);
  });
  await appendThroughAll();
  assert.deepEqual([...readers, ...writers].map((client) => client.stderr()).join(""), "");
  for (const client of [...readers, ...writers]) client.kill("SIGKILL");
  await end();
});

test("a node stops replicating when its renewed certificate is blocked or expires", { timeout }, async () => {
  const { first, third, renew, end } = await startBehindRelays("intermediate");
  await run(first, ["acl", "allow", "anonymous", "observe,administer"]);
  await run(first, ["acl", "allow", "anonymous", "append,read,create", "*"]);
  await until(() => keepsUp(first, third));

  await run(first, ["acl", "block", `serial:${(await renew("n3")).serialNumber}`]);
  await untilCutOff(first, third);
  const blamesBlock = async () =>
    /"blockedSerialNumber":"\w/.test(await (await fetch(`${first.url}/v1/cluster`)).text());
  await until(blamesBlock);

  const { expiresMs } = await renew("n3", 25_000);
  // A node can serve a stream again before it has heard from the leader of the cluster.
  await until(async () => (await keepsUp(first, third)) && (await isReady(third)));
  await until(async () => Date.now() > expiresMs || !(await blamesBlock()));
  assert.equal(await blamesBlock(), false);
  await until(() => Date.now() > expiresMs);
  await untilCutOff(first, third);
  await end();
});
