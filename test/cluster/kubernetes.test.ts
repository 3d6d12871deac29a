/**
 * A cluster from the rendered Helm chart, installed as docs/reference/kubernetes.md says for a laptop. The tests build
 * on each other.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { call, clusterView, underLoad, untilVoters } from "../deploy/kubernetes/support/clients.ts";
import { Kubernetes, whyNoKubernetes, zoneOf } from "../deploy/kubernetes/support/kubernetes.ts";
import { commandWith, createSecrets } from "../deploy/kubernetes/support/page.ts";
import type { Pod } from "../deploy/kubernetes/support/pod.ts";
import { getSecurely } from "../support/certificates.ts";
import { unless } from "../support/skip.ts";
import { between } from "./support/host.ts";

const timeout = 240_000;
const readyMaxMs = 120_000;
const nodes = ["tailrace-0", "tailrace-1", "tailrace-2"];
const values = { admin: { enabled: true } };

describe("the Helm chart", { ...unless(whyNoKubernetes === undefined, whyNoKubernetes ?? "") }, () => {
  let kubernetes: Kubernetes;
  before(async () => {
    kubernetes = await Kubernetes.start();
    createSecrets(kubernetes);
  });
  after(() => kubernetes.close());

  /** Runs a command from docs/reference/kubernetes.md in the administrator's pod. */
  const runFromPage = (text: string) => kubernetes.run(commandWith(text).replace(/kubectl .* -- /, ""));

  test("C108: a fresh install forms a cluster, even if its pods start one after the other", { timeout }, async () => {
    const beginMs = performance.now();
    kubernetes.startsWhen = ({ name }) => {
      const previous = nodes[nodes.indexOf(name) - 1];
      return previous === undefined || kubernetes.pod(previous).unreadyAnswers > 0;
    };
    await kubernetes.apply(values);
    kubernetes.startsWhen = () => true;
    assert.ok(performance.now() - beginMs < readyMaxMs);
    await runFromPage("tailrace append greetings");
    assert.equal(await runFromPage("tailrace read greetings"), "hello\n");
  });

  test("nodes have the names and zones of their pods, and are reachable by those names", { timeout }, async () => {
    await untilVoters(kubernetes, nodes);
    const { servers } = await clusterView(kubernetes);
    assert.deepEqual(
      servers.map(({ id, region, apiUrl }) => ({ id, region, apiUrl })),
      nodes.map((id, ordinal) => ({
        id,
        region: zoneOf(ordinal),
        apiUrl: `https://${id}.tailrace-peers.tailrace.svc.cluster.local:8400`,
      })),
    );
    for (const { apiUrl } of servers) await kubernetes.run(`tailrace cluster members --server ${apiUrl}`);
  });

  test("a caller without a credential gets nothing, and no node reports an exposure", { timeout }, async () => {
    const { authority } = kubernetes.pod("tailrace-0").endpoint("api");
    for (const path of ["/v1/streams", "/metrics"]) {
      assert.equal((await getSecurely(`https://${authority}${path}`, { rejectUnauthorized: false })).status, 401);
    }
    assert.match(await call(kubernetes, "/metrics"), /^tailrace_exposures 0$/m);
  });

  test("the preStop hook hands leadership over while the node serves, under an access policy", {
    timeout,
  }, async () => {
    await kubernetes.run("tailrace acl allow cert:shop read '*'");
    const leader = (await clusterView(kubernetes)).servers.find(({ leadsStreams }) =>
      leadsStreams.includes("greetings"),
    );
    assert.ok(leader);
    const leads = async () => {
      const { cluster, servers } = await clusterView(kubernetes, kubernetes.pod(leader.id));
      return (
        cluster.leader === leader.id ||
        servers.some(({ id, leadsStreams }) => id === leader.id && leadsStreams.length > 0)
      );
    };
    let seen: object | undefined;
    kubernetes.afterPreStop = async (pod) => {
      // Limit the wait, because the pod's grace period has already started.
      const endMs = performance.now() + 15_000;
      await kubernetes.until(async () => !(await leads()) || performance.now() > endMs);
      seen = {
        leads: await leads(),
        readiness: await call(kubernetes, "/readyz", undefined, pod).catch((error: Error) => error.message),
        serves: await call(kubernetes, "/v1/streams/drained/records", "last", pod).then(() => true, String),
      };
    };
    await kubernetes.delete([leader.id]);
    kubernetes.afterPreStop = async () => {};
    await kubernetes.reconcile();
    assert.deepEqual(seen, {
      leads: false,
      readiness: '{"ready":false,"reason":"the node is stopping"}',
      serves: true,
    });
  });

  test("a rollback is rejected if it would stop nodes", { timeout }, async () => {
    const { code, output } = await kubernetes.runPreRollbackHook({ ...values, replicas: 1 });
    assert.deepEqual([code, /^Cannot roll back from 3 nodes to 1:/.test(output)], [1, true], output);
    for (const replicas of [3, 5]) {
      assert.deepEqual(await kubernetes.runPreRollbackHook({ ...values, replicas }), { code: 0, output: "" });
    }
  });

  test("C108: a rolling update waits for each node to catch up, and no append fails", { timeout }, async () => {
    const [first, second] = [kubernetes.pod("tailrace-0"), kubernetes.pod("tailrace-1")];
    let isolated: Pod | undefined;
    const links = (pod: Pod) => between([pod.host.name], [first.host.name, second.host.name]);
    kubernetes.beforeStart = async (pod) => {
      if (pod.name !== "tailrace-2") return;
      await kubernetes.hosts.cut(links(pod));
      isolated = pod;
    };
    kubernetes.fewestReady = nodes.length;
    await underLoad(kubernetes, "rolled", async () => {
      const rollout = kubernetes.apply({ ...values, settings: { "retention-age": "30d" } });
      rollout.catch(() => {});
      await kubernetes.until(() => isolated !== undefined && (isolated.isReady || isolated.unreadyAnswers >= 2));
      assert.ok(isolated?.isReady === false, "a node that can't reach the others is not ready");
      assert.equal(kubernetes.pod("tailrace-1"), second);
      await kubernetes.hosts.heal(links(isolated));
      await rollout;
    });
    kubernetes.beforeStart = async () => {};
    assert.equal(kubernetes.fewestReady, 2);
    assert.notEqual(kubernetes.pod("tailrace-0"), first);
  });

  test("C108: after all pods were deleted at once, the same cluster forms at new addresses", { timeout }, async () => {
    const { id } = (await clusterView(kubernetes)).cluster;
    await kubernetes.delete(nodes);
    const beginMs = performance.now();
    await kubernetes.reconcile();
    assert.ok(performance.now() - beginMs < readyMaxMs);
    assert.equal((await clusterView(kubernetes)).cluster.id, id);
    await runFromPage("tailrace append greetings");
    assert.equal(await kubernetes.run("tailrace read greetings --consistency linearizable"), "hello\nhello\n");
  });
});
