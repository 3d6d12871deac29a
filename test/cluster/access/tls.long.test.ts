/** TLS between nodes: a cluster switches to it while it serves, and its peer ports then accept only its own nodes. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { Code } from "@connectrpc/connect";
import { isLoopback } from "../../../src/base/loopback.ts";
import { useCredentials } from "../../../src/cli/common/credentials.ts";
import { defaultTriesMax } from "../../../src/client/common/retry.ts";
import { TestAuthority } from "../../support/certificates.ts";
import { runCli } from "../../support/cli.ts";
import type { ClusterNode, NodeOptions } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { separateHosts } from "../support/hosts.ts";
import { caughtUp } from "../support/judge.ts";
import { type Scene, underLoad } from "../support/under-load.ts";

/** The number of clients in a load. */
const clients = 12;

/** As in docs/reference/certificates.md, with rules for the clients of this test. */
const policy = {
  rules: [
    { subject: "anonymous", allow: ["append", "read", "create", "configure", "delete"], streams: ["*"] },
    { subject: "anonymous", allow: ["observe", "administer"] },
    { subject: "cert:*", allow: ["append", "read"], streams: ["*"] },
    { subject: "cert:*", allow: ["observe"] },
  ],
};

test("a cluster moves to TLS and an access policy as docs/reference/certificates.md says, while clients append and follow", {
  timeout: 600_000,
}, async () => {
  const authority = await TestAuthority.create(temporaryFolder());
  const file = path.join(temporaryFolder(), "policy.json");
  fs.writeFileSync(file, JSON.stringify(policy));
  // The test calls the peer ports to compare the nodes' logs, so it needs a node certificate.
  useCredentials({ ca: authority.ca, ...(await authority.peer("test")) });
  const { certificate: cert, key } = await authority.make({ kind: "client", name: "load", roles: [] });
  const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
  const acl = async ({ url }: ClusterNode, ...args: string[]) => {
    let outcome = "";
    // A leader may be missing for a moment, since clients keep the machine busy.
    const isFinal = async () => {
      const { code, stderr } = await runCli(url, ["acl", ...args, "--ca", authority.ca]);
      outcome = code === 0 ? "done" : stderr;
      return !/Try again/.test(outcome);
    };
    await until(isFinal, () => outcome);
    return outcome;
  };
  await underLoad("move to TLS", { nodes: 3, network: separateHosts }, async (scene) => {
    const { nodes } = scene.cluster;
    const [first, second] = nodes;
    assert.ok(first && second);
    const certificates = new Map<ClusterNode, readonly string[]>();
    for (const node of nodes) certificates.set(node, await flagsOf(node, authority));
    const withCertificates = (node: ClusterNode, ...more: string[]) => [...(certificates.get(node) ?? []), ...more];

    // Without separate hosts, only this machine can reach the nodes.
    const isRejected = !isLoopback(first.host.ipv4);
    if (isRejected) assert.match(await acl(first, "set", file), /Start .* with --peer-cert, --peer-key and --peer-ca/);
    await restartAll(scene, (node) => ({ args: withCertificates(node, "--tls-mode", "optional") }));
    if (isRejected) assert.match(await acl(first, "set", file), /Start .* without --tls-mode optional/);
    for (const node of nodes) node.useTls({ ca: authority.pem, credential: { cert, key } });
    await restartAll(scene, (node) => ({ args: withCertificates(node) }));
    assert.equal(await acl(first, "set", file), "done");
    await restartAll(scene, (node) => ({ args: withCertificates(node, "--client-ca", authority.ca) }));
    const asAdministrator = ["--cert", admin.cert, "--key", admin.key];
    assert.equal(await acl(second, "remove", "anonymous", ...asAdministrator), "done");
    assert.match(await acl(second, "show"), /the caller is not authenticated/);

    const tries = Math.max(...scene.load.appended.map(({ tries }) => tries));
    assert.ok(tries <= defaultTriesMax, `an append took ${tries} tries`);
  });
});

async function flagsOf({ id, host }: ClusterNode, authority: TestAuthority): Promise<readonly string[]> {
  const hosts = [{ type: "ip", value: host.ipv4 }] as const;
  const server = await authority.server(`server-${id}`, hosts);
  const peer = await authority.peer(id, hosts);
  return [
    ...["--tls-cert", server.cert, "--tls-key", server.key],
    ...["--peer-cert", peer.cert, "--peer-key", peer.key, "--peer-ca", authority.ca],
  ];
}

/** Restarts all nodes in turn. */
async function restartAll(
  { cluster, load, stream }: Scene,
  change: (node: ClusterNode) => Partial<NodeOptions>,
): Promise<void> {
  for (const node of cluster.nodes) {
    const before = load.recorder.failures.length;
    assert.equal(await node.end("SIGTERM"), 0);
    node.start(change(node));
    await node.ready();
    await caughtUp(node, cluster.others(node), stream);
    // A client switches to another node after an error, so a restart costs each client one error, with or without TLS.
    // On a slow machine requests also time out, and each timeout may send a client back to the node that is down.
    const all = load.recorder.failures.slice(before);
    const failures = all.filter(({ code }) => code !== Code.DeadlineExceeded);
    const why = failures.map(({ message }) => message).join("\n");
    const allowed = 2 * clients + (all.length - failures.length);
    assert.ok(failures.length <= allowed, `the restart of ${node.id} cost ${failures.length} errors:\n${why}`);
  }
}
