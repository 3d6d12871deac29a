import assert from "node:assert/strict";
import type { Namespace, Scenario } from "../support/namespace.ts";
import { underLoad } from "../support/programs.ts";
import {
  admin,
  assertGreetings,
  assertRejected,
  assertSucceeds,
  field,
  install,
  installCommand,
  nodeNames,
  type Status,
  uninstall,
  untilHealthy,
  upgrade,
} from "../support/release.ts";

export const scale: Scenario = {
  steps: {
    "a cluster of one node serves": (namespace) => install(namespace, "--set replicas=1"),

    "growing from one node to three fails no append": (namespace) =>
      underLoad(namespace, async () => {
        await namespace.run(`${upgrade} --set replicas=3`);
        await untilHealthy(namespace);
      }),

    "growing to five fails no append, and streams move to the new nodes": (namespace) =>
      underLoad(namespace, async () => {
        await namespace.runFromPage("--set replicas=5");
        await untilHealthy(namespace, 5);
        await namespace.eventually(async () => assert.deepEqual(await nodesWithStreams(namespace), nodeNames(5)));
      }),

    "an upgrade or a rollback that would stop nodes is rejected": async (namespace) => {
      await assertRejected(namespace, `${upgrade} --set replicas=3`, /Cannot stop tailrace-3/);
      await assertRejected(namespace, "helm rollback tailrace 2", /tailrace-rollback/);
      assert.match(await namespace.run("kubectl logs job/tailrace-rollback"), /^Cannot roll back from 5 nodes to 3:/);
      assert.equal(await field(namespace, "statefulset/tailrace", ".spec.replicas"), "5");
      await namespace.run("helm rollback tailrace 3");
    },

    "after an uninstall, three nodes are rejected, and five continue the cluster": async (namespace) => {
      const { id } = await untilHealthy(namespace, 5);
      await uninstall(namespace);
      await assertRejected(namespace, installCommand, /replicas=5/);
      await namespace.run(`${installCommand} --set replicas=5`);
      assert.equal((await untilHealthy(namespace, 5)).id, id);
    },

    "shrinking to three fails no append, and keeps the volumes": (namespace) =>
      underLoad(namespace, async () => {
        await namespace.runFromPage("cluster remove tailrace-4");
        await namespace.runFromPage("cluster remove tailrace-3");
        await namespace.eventually(async () => assert.deepEqual(await nodesWithStreams(namespace), nodeNames(3)));
        await namespace.runFromPage("removedNodes={tailrace-3,tailrace-4}");
        await untilHealthy(namespace);
        await assertSucceeds(namespace, "kubectl get pvc data-tailrace-3 data-tailrace-4");
        assert.doesNotMatch(await namespace.runFromPage("tailrace cluster status"), /cluster add/);
      }),

    "after the shrink, removedNodes can be cleared, and three nodes continue the cluster": async (namespace) => {
      const { id } = await untilHealthy(namespace);
      await namespace.run(`${upgrade} --set 'removedNodes={}'`);
      await uninstall(namespace);
      await namespace.run(installCommand);
      assert.equal((await untilHealthy(namespace)).id, id);
      await assertGreetings(namespace, 1);
    },
  },
};

async function nodesWithStreams(namespace: Namespace): Promise<string[]> {
  const { servers }: Status = JSON.parse(await namespace.run(`${admin} tailrace cluster status --json`));
  return servers.filter(({ holds }) => holds > 0).map(({ id }) => id);
}
