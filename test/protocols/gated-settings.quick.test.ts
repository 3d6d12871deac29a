/** An older leader would ignore a setting that it doesn't know, so the node that is called checks the gate first. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { TailraceError } from "../../src/model/errors.ts";
import type { Features } from "../../src/routing/first-use.ts";
import { withSettingRow } from "../support/setting-rows.ts";
import { startTestNode } from "./support/test-node.ts";

const closedGate: Pick<Features, "check"> = {
  check: (_feature, what) =>
    Promise.reject(new TailraceError("cluster_refused", { what, why: "b is older", todo: "Upgrade it" })),
};

test("a request with a gated setting is not routed unless all nodes support its feature", () =>
  withSettingRow("retentionAgeS", { feature: "view" }, async () => {
    const node = await startTestNode();
    try {
      assert.ok(node.state.kind === "serving");
      Object.assign(node.state.cluster, { features: closedGate });
      const call = (rpc: string, settings: object) =>
        fetch(`${node.url}/tailrace.v1.StreamService/${rpc}`, {
          method: "POST",
          headers: { "content-type": "application/json" },
          body: JSON.stringify({ name: "a", settings }),
        }).then((response) => response.json() as Promise<{ message?: string; created?: boolean }>);
      const rejection = /^Cannot use the feature "view" on "a": b is older/;
      assert.match((await call("CreateStream", { retentionAgeS: 60 })).message ?? "", rejection);
      assert.equal((await call("CreateStream", { segmentMaxAgeS: 60 })).created, true);
      assert.match((await call("UpdateStream", { retentionAgeS: 60 })).message ?? "", rejection);
      assert.equal(node.streams.get("a").settings.version, 1);
    } finally {
      await node.close();
    }
  }));
