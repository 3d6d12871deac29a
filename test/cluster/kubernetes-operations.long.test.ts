/**
 * The operations of docs/reference/kubernetes.md on a cluster from the rendered Helm chart. Its pods have IPv6
 * addresses, certificates from a stand-in for cert-manager, and no zone labels. The tests build on each other.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as https from "node:https";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { all, only, selects } from "../deploy/kubernetes/support/chart.ts";
import { clusterView, underLoad, untilVoters } from "../deploy/kubernetes/support/clients.ts";
import { Kubernetes, whyNoKubernetes, zoneOf } from "../deploy/kubernetes/support/kubernetes.ts";
import { commandWith } from "../deploy/kubernetes/support/page.ts";
import { serviceAccountToken } from "../deploy/kubernetes/support/pod.ts";
import { getSecurely, TestAuthority } from "../support/certificates.ts";
import { ServerProcess } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { toolPath } from "../support/tools.ts";

const timeout = 300_000;
const missing = ["openssl", "curl", "rclone"].find((command) => toolPath(command) === undefined);
const whyNot = whyNoKubernetes ?? (missing && `there is no ${missing}`);
const five = [0, 1, 2, 3, 4].map((ordinal) => `tailrace-${ordinal}`);
const three = five.slice(0, 3);
const values = {
  admin: { enabled: true },
  tls: { certManager: { enabled: true } },
  zone: { source: "nodeLabel" },
  service: { port: 8443 },
  serviceMonitor: { enabled: true },
  backup: { to: "s3://backups/tailrace", credentialsSecretName: "bucket", keep: 1 },
  extraCa: { configMapName: "authorities" },
  shutdown: { drainSeconds: 2 },
};

describe("operations with the Helm chart", { ...unless(whyNot === undefined, whyNot ?? "") }, () => {
  let kubernetes: Kubernetes;
  let apiServer: https.Server;
  let bucket: ServerProcess;

  before(async () => {
    kubernetes = await Kubernetes.start({ family: 6, copiesZoneLabel: false });
    apiServer = await serveNodes(kubernetes);
    bucket = await serveBucket(kubernetes);
  });

  after(async () => {
    apiServer.close();
    await bucket.end("SIGKILL");
    await kubernetes.close();
  });

  const runFromPage = (text: string) => kubernetes.run(commandWith(text).replace(/kubectl .* -- /, ""));
  const clusterId = async () => (await clusterView(kubernetes)).cluster.id;
  /** Reads a node's own copy, once it has all records. */
  const greetingsAt = (node: string, count: number) =>
    kubernetes.run(
      `tailrace read greetings --at-least-offset ${count} --server https://${node}.tailrace-peers.tailrace.svc.cluster.local:8400`,
    );

  test("nodes accept cert-manager's certificates, and get their zones from the API server", { timeout }, async () => {
    await kubernetes.apply(values);
    await untilVoters(kubernetes, three);
    await runFromPage("tailrace append greetings");
    const { servers } = await clusterView(kubernetes);
    assert.deepEqual(
      servers.map(({ region }) => region),
      [0, 1, 2].map(zoneOf),
    );
    const token = kubernetes.pod("tailrace-0").exec(["sh", "-c", "test -e /zone/name -a ! -e /kubernetes-api/token"]);
    assert.equal(await token.ended, 0, token.output());
  });

  test("the ServiceMonitor's certificate reads each node's metrics, once a rule allows it", { timeout }, async () => {
    const { selector, endpoints } = only(kubernetes.manifests, "ServiceMonitor").spec;
    const { port, path, scheme, tlsConfig } = present(endpoints[0], "there is an endpoint");
    const services = all(kubernetes.manifests, "Service").filter(({ metadata }) =>
      selects(selector.matchLabels, metadata.labels),
    );
    const ports = services.flatMap(({ spec }) => spec.ports.filter(({ name }) => name === port));
    assert.equal(ports.length, 1);
    const read = ({ name, key }: { name: string; key: string }) => kubernetes.secrets.get(name)?.[key] ?? "";
    const { serverName: servername, ca, cert, keySecret } = tlsConfig;
    const tls = { servername, ca: read(ca.secret), cert: read(cert.secret), key: read(keySecret) };
    const scrape = (node: string) =>
      getSecurely(`${scheme}://${kubernetes.pod(node).endpoint(ports[0]?.targetPort ?? "").authority}${path}`, tls);

    assert.equal((await scrape("tailrace-0")).status, 403);
    await runFromPage("acl allow cert:prometheus");
    for (const node of three)
      await kubernetes.until(async () => /^tailrace_exposures 0$/m.test((await scrape(node)).body));
  });

  test("the cluster grows from three nodes to five, and no append fails", { timeout }, async () => {
    await underLoad(kubernetes, "grown", async () => {
      await kubernetes.apply({ ...values, replicas: 5 });
      await untilVoters(kubernetes, five);
      await kubernetes.until(async () => (await streamsOn(five.slice(3))).every((count) => count > 0));
    });
  });

  test("a rollback to the revision with three nodes is rejected", { timeout }, async () => {
    const { code, output } = await kubernetes.runPreRollbackHook(values);
    assert.deepEqual([code, /^Cannot roll back from 5 nodes to 3:/.test(output)], [1, true], output);
  });

  test("the cluster shrinks to three nodes, keeps the removed nodes' volumes, and no append fails", {
    timeout,
  }, async () => {
    const removedNodes = five.slice(3);
    await underLoad(kubernetes, "shrunk", async () => {
      await runFromPage("cluster remove tailrace-4");
      await runFromPage("cluster remove tailrace-3");
      await kubernetes.until(async () => (await streamsOn(removedNodes)).every((count) => count === 0));
      await kubernetes.apply({ ...values, replicas: 3, removedNodes });
      await untilVoters(kubernetes, three);
    });
    for (const node of removedNodes) assert.ok(fs.existsSync(path.join(kubernetes.volumesOf(node), "data", "id")));
  });

  test("a node whose volume is deleted is replaced, and no append fails", { timeout }, async () => {
    await underLoad(kubernetes, "replaced", async () => {
      await kubernetes.delete(["tailrace-1"]);
      kubernetes.deleteVolumes(["tailrace-1"]);
      await kubernetes.reconcile();
      await untilVoters(kubernetes, three);
    });
    assert.equal(await greetingsAt("tailrace-1", 1), "hello\n");
  });

  test("after an uninstall, the next install continues the same cluster", { timeout }, async () => {
    const id = await clusterId();
    await kubernetes.uninstall();
    // After "helm uninstall --keep-history", a rollback installs the release again.
    assert.deepEqual(await kubernetes.runPreRollbackHook(values), { code: 0, output: "" });
    await kubernetes.apply(values);
    assert.deepEqual([await clusterId(), await greetingsAt("tailrace-0", 1)], [id, "hello\n"]);
  });

  const restore = { from: values.backup.to, credentialsSecretName: "bucket" };

  test("the CronJob's backup is restored into a new cluster, even if its first pod starts last", {
    timeout,
  }, async () => {
    const id = await clusterId();
    await kubernetes.runJob();
    await runFromPage("tailrace append greetings");
    await kubernetes.runJob();
    const kept = fs.readdirSync(path.join(kubernetes.folder, "s3/backups/tailrace/backups"));
    assert.equal(kept.length, values.backup.keep);
    await kubernetes.uninstall();
    kubernetes.deleteVolumes(five);
    const others = () => three.slice(1).map((name) => kubernetes.pods.get(name));
    kubernetes.startsWhen = ({ name }) =>
      name !== "tailrace-0" || others().every((pod) => pod && pod.unreadyAnswers > 1);
    await kubernetes.apply({ ...values, restore });
    await untilVoters(kubernetes, three);
    assert.notEqual(await clusterId(), id);
    for (const node of three) assert.equal(await greetingsAt(node, 2), "hello\nhello\n");
  });

  test("while restore.from is set, the first pod doesn't restore again, with or without its volume", {
    timeout,
  }, async () => {
    kubernetes.startsWhen = () => true;
    const id = await clusterId();
    await runFromPage("tailrace append greetings");
    await kubernetes.delete(three);
    await kubernetes.reconcile();
    await kubernetes.delete(["tailrace-0"]);
    kubernetes.deleteVolumes(["tailrace-0"]);
    await kubernetes.reconcile();
    assert.match(kubernetes.pod("tailrace-0").output, /Not restoring/);
    await kubernetes.apply(values);
    await untilVoters(kubernetes, three);
    assert.deepEqual([await clusterId(), await greetingsAt("tailrace-0", 3)], [id, "hello\nhello\nhello\n"]);
  });

  /** How many streams `tailrace cluster status` shows on these nodes. */
  async function streamsOn(nodes: readonly string[]): Promise<number[]> {
    const status = JSON.parse(await kubernetes.run("sleep 0.5; tailrace cluster status --json || true"));
    const servers: { id: string; holds: number }[] = status.servers;
    return nodes.map(
      (node) =>
        present(
          servers.find(({ id }) => id === node),
          `status lists ${node}`,
        ).holds,
    );
  }
});

/** A stand-in for the Kubernetes API server, which returns a Node object to a service account. */
async function serveNodes({ folder, address, secrets, environment }: Kubernetes): Promise<https.Server> {
  const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=kubernetes -addext subjectAltName=IP:${address}`;
  execFileSync("openssl", `${request} -keyout api.key -out api.crt`.split(" "), { cwd: folder, stdio: "pipe" });
  const [cert = "", key = ""] = ["api.crt", "api.key"].map((name) => fs.readFileSync(path.join(folder, name), "utf8"));
  const server = https.createServer({ cert, key }, ({ url = "", headers }, response) => {
    const ordinal = /^\/api\/v1\/nodes\/worker-(\d+)\?pretty=true$/.exec(url)?.[1];
    const isAllowed = headers.authorization === `Bearer ${serviceAccountToken}`;
    if (ordinal === undefined || !isAllowed) return void response.writeHead(403).end();
    const labels = {
      "topology.kubernetes.io/region": "region",
      "topology.kubernetes.io/zone": zoneOf(Number(ordinal)),
    };
    const managedFields = [{ fieldsV1: { "f:metadata": { "f:labels": { "f:topology.kubernetes.io/zone": {} } } } }];
    response.end(JSON.stringify({ kind: "Node", metadata: { labels, managedFields } }, null, 2));
  });
  await new Promise<void>((resolve) => server.listen(0, address, resolve));
  secrets.set("kube-root-ca.crt", { "ca.crt": cert });
  environment["KUBERNETES_SERVICE_HOST"] = address;
  environment["KUBERNETES_SERVICE_PORT"] = String((server.address() as AddressInfo).port);
  return server;
}

/** Starts an S3 server with a private authority and the bucket `backups`. Creates its secret and its ConfigMap. */
async function serveBucket({ folder, address, secrets }: Kubernetes): Promise<ServerProcess> {
  const root = path.join(folder, "s3");
  fs.mkdirSync(path.join(root, "backups"), { recursive: true });
  const flags = ["--addr", `[${address}]:0`, "--auth-key", "key,secret", "--config", "/dev/null"];
  const authority = await TestAuthority.create(path.join(folder, "bucket-certs"));
  const { cert, key } = await authority.server("bucket", [{ type: "ip", value: address }]);
  flags.push("--cert", cert, "--key", key);
  secrets.set("authorities", { "ca.crt": authority.pem });
  const server = new ServerProcess([toolPath("rclone") ?? "rclone", "serve", "s3", root, ...flags], { env: {} });
  const url = await server.until("it listened", () => /https:\/\/\[[0-9a-f:]+\]:\d+/.exec(server.output())?.[0]);
  secrets.set("bucket", { AWS_ACCESS_KEY_ID: "key", AWS_SECRET_ACCESS_KEY: "secret", AWS_ENDPOINT_URL: url });
  return server;
}
