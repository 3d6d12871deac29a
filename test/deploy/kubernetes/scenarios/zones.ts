import assert from "node:assert/strict";
import type { Scenario } from "../support/namespace.ts";
import { assertSucceeds, field, install, regionOf, untilHealthy } from "../support/release.ts";

export const zones: Scenario = {
  steps: {
    "nodes get their zones from the API server, and keep no token": async (namespace) => {
      namespace.cleanup.add(
        `kubectl delete clusterrole,clusterrolebinding ${namespace.name}:tailrace:zone --ignore-not-found`,
      );
      await install(namespace, "--set zone.source=nodeLabel --set service.port=8443");
      for (const { id, region } of (await untilHealthy(namespace)).servers) {
        const machine = await field(namespace, `pod/${id}`, ".spec.nodeName");
        assert.equal(region, await regionOf(namespace, `node/${machine}`));
        assert.notEqual(region, "default", `Give the Kubernetes node ${machine} the label topology.kubernetes.io/zone`);
      }
      await assertSucceeds(
        namespace,
        "kubectl exec tailrace-0 -- test ! -e /kubernetes-api -a ! -e /run/secrets/kubernetes.io",
      );
    },
  },
};
