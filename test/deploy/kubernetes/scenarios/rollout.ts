import assert from "node:assert/strict";
import { shellWord } from "../../../../src/base/shell-word.ts";
import type { Image, Namespace, Scenario } from "../support/namespace.ts";
import { blockWith, commandWith } from "../support/page.ts";
import { get, underLoad } from "../support/programs.ts";
import {
  assertRejected,
  assertSucceeds,
  field,
  install,
  nodeNames,
  regionOf,
  untilHealthy,
  upgrade,
} from "../support/release.ts";

const service = "https://tailrace.tailrace.svc.cluster.local:8400";

export const rollout: Scenario = {
  steps: {
    "C108: a fresh install forms a cluster, whose nodes have the names and zones of their pods": async (namespace) => {
      const { previousImage } = namespace.target;
      await install(namespace, previousImage && imageFlags(previousImage));
      for (const { id, region, apiUrl } of (await untilHealthy(namespace)).servers) {
        assert.equal(region, await regionOf(namespace, `pod/${id}`));
        assert.equal(apiUrl, `https://${id}.tailrace-peers.${namespace.name}.svc.cluster.local:8400`);
      }
    },

    "C108: an upgrade loses no append": (namespace) => {
      const { image, previousImage } = namespace.target;
      const flags = previousImage ? imageFlags(image) : "--set settings.retention-age=60d";
      // The nodes of an earlier release may fail requests when they stop.
      const mayFail = previousImage !== undefined;
      return roll(namespace, blockWith("image.tag=2").replace("--set-string image.tag=2", flags), { mayFail });
    },

    "helm test passes": async (namespace) => {
      await assertSucceeds(namespace, commandWith("helm test"));
    },

    "doctor and debug bundle work in pods": async (namespace) => {
      await assertSucceeds(namespace, blockWith("tailrace doctor"));
      const files = await assertSucceeds(namespace, "tar -tzf bundle.tar.gz");
      for (const node of nodeNames(3)) assert.ok(files.includes(node), files);
    },

    "a caller without a credential gets nothing, and Prometheus gets metrics once a rule allows it": async (
      namespace,
    ) => {
      for (const path of ["/v1/streams", "/metrics"]) assert.equal((await get(namespace, service + path)).status, 401);
      await namespace.run("tailrace certs issue client prometheus");
      const cert = namespace.readFile("certs/client-prometheus.crt");
      const key = namespace.readFile("certs/client-prometheus.key");
      const scrape = () => get(namespace, `${service}/metrics`, { cert, key });
      assert.equal((await scrape()).status, 403);
      await namespace.runFromPage("acl allow cert:prometheus");
      await namespace.eventually(async () => assert.match((await scrape()).body, /^tailrace_exposures 0$/m));
    },

    "a change of a setting fails no append": (namespace) =>
      roll(namespace, `${upgrade} --set settings.retention-age=30d`),

    "a rollback fails no append": (namespace) => roll(namespace, "helm rollback tailrace"),

    "a restart fails no append": (namespace) => roll(namespace, "kubectl rollout restart statefulset/tailrace"),

    "the drain of a Kubernetes node fails no append": (namespace) =>
      underLoad(namespace, async () => {
        const machine = await field(namespace, "pod/tailrace-0", ".spec.nodeName");
        const uid = await field(namespace, "pod/tailrace-0", ".metadata.uid");
        const uncordon = `kubectl uncordon ${machine}`;
        assert.equal(await field(namespace, `node/${machine}`, ".spec.unschedulable"), "", `${machine} is cordoned`);
        namespace.cleanup.add(uncordon);
        // Only one pod: if its volume is local it stays pending, and the budget would block a second eviction for good.
        const selector = `test=${namespace.name},statefulset.kubernetes.io/pod-name=tailrace-0`;
        await namespace.run(`kubectl drain ${machine} --timeout 2m --pod-selector ${selector}; ${uncordon}`);
        namespace.cleanup.delete(uncordon);
        await untilHealthy(namespace);
        assert.notEqual(await field(namespace, "pod/tailrace-0", ".metadata.uid"), uid);
      }),

    "a pod that never becomes ready stops the rollout and blocks evictions, while the others serve": (namespace) =>
      underLoad(namespace, async () => {
        const others = () => field(namespace, "pod tailrace-0 tailrace-1", ".items[*].metadata.uid");
        const before = await others();
        await namespace.run(`${upgrade} --set settings.retention-age=invalid`);
        await namespace.eventually(async () => {
          assert.ok(Number(await field(namespace, "pod/tailrace-2", ".status.containerStatuses[0].restartCount")) > 0);
        });
        const eviction = JSON.stringify({
          apiVersion: "policy/v1",
          kind: "Eviction",
          metadata: { name: "tailrace-1" },
        });
        const url = `/api/v1/namespaces/${namespace.name}/pods/tailrace-1/eviction`;
        await assertRejected(namespace, `echo '${eviction}' | kubectl create --raw ${url} -f -`, /disruption budget/);
        await namespace.run("helm rollback tailrace; kubectl delete pod tailrace-2");
        await untilHealthy(namespace);
        assert.equal(await others(), before);
      }),
  },
};

function imageFlags({ repository, tag }: Image): string {
  return `--set-string ${shellWord(`image.repository=${repository},image.tag=${tag}`)}`;
}

/** Checks that the command replaces all pods, one at a time, and that the preStop hook announces the stop. */
async function roll(namespace: Namespace, command: string, options?: { mayFail: boolean }): Promise<void> {
  const uids = async () =>
    (await field(namespace, `pod ${nodeNames(3).join(" ")}`, ".items[*].metadata.uid")).split(" ");
  const before = await uids();
  const watch = namespace.start("kubectl get statefulset tailrace --watch -o jsonpath='{.status.availableReplicas} '");
  const log = namespace.start("kubectl logs tailrace-0 --follow");
  const change = () => namespace.run(command).then(() => untilHealthy(namespace));
  await underLoad(namespace, change, options).finally(watch.kill);
  assert.deepEqual(
    (await uids()).filter((uid) => before.includes(uid)),
    [],
  );
  assert.match((await watch.ended).stdout, /^([23] )+$/);
  assert.match((await log.ended).stdout, /Preparing to stop.*Stopping/s);
}
