/**
 * grpc.health.v1 mirrors /readyz, and needs no credential. stock-clients.test.ts tests it with real tools, and behind
 * nginx.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { NodeState } from "../../src/server/service/context.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";
import { detailIn, envelope, rawRequest } from "./support/raw-call.ts";
import { bearer, Credentials, startSecuredNode } from "./support/secured-node.ts";
import { protocols, publicServices, StandardClient } from "./support/standard-services.ts";
import { startTestNode } from "./support/test-node.ts";

const timeout = 120_000;
const readinessNames = ["", "readiness", ...publicServices.filter((name) => name.startsWith("tailrace."))];

describe("health", () => {
  for (const protocol of protocols)
    test(`${protocol.name}: follows /readyz from startup to shutdown`, { timeout }, async () => {
      // If an open call delayed the stop, it would outlast the test.
      const node = await startTestNode({ settings: { drainGraceMs: 2 * timeout } });
      const client = new StandardClient(node.url, { protocol });
      const serving = node.state;
      assert.ok(serving.kind === "serving");
      const starting: NodeState = { kind: "recovering", progress: "1 of 2" };
      node.state = starting;
      const watches = ["", "tailrace.v1.LogService", "liveness", "other"].map((name) => client.watch(name));
      await until(() => watches.every((seen) => seen.length === 1));

      const steps: [NodeState, string][] = [
        [starting, "NOT_SERVING"],
        [serving, "SERVING"],
        [{ ...serving, notReadyFor: () => "the cluster has no leader" }, "NOT_SERVING"],
        [{ kind: "failed", why: "the node's disk failed" }, "NOT_SERVING"],
        [{ ...serving, degradedFor: () => "the disk is full" }, "SERVING"],
      ];
      for (const [state, status] of steps) {
        node.state = state;
        const readyz = await fetch(`${node.url}/readyz`, { method: "HEAD" });
        assert.equal(readyz.ok, status === "SERVING");
        const expected = { ...Object.fromEntries(readinessNames.map((name) => [name, status])), liveness: "SERVING" };
        assert.deepEqual(await client.list(), expected);
        const checked = await Promise.all(["", "tailrace.v1.LogService", "liveness"].map((name) => client.check(name)));
        assert.deepEqual(checked, [status, status, "SERVING"]);
        await until(() => watches[0]?.at(-1) === status && watches[1]?.at(-1) === status);
      }
      assert.equal(await client.check("tailrace.peer.v1.LeaseService"), "not_found");

      await node.close();
      await until(() => watches.every((seen) => /^[a-z]/.test(seen.at(-1) ?? "")));
      const changes = ["NOT_SERVING", "SERVING", "NOT_SERVING", "SERVING", "NOT_SERVING", "unavailable"];
      assert.deepEqual(watches, [changes, changes, ["SERVING", "unavailable"], ["SERVICE_UNKNOWN", "unavailable"]]);
      client.close();
    });

  test("serves callers without a valid credential", { timeout }, async () => {
    const known = await Credentials.create(temporaryFolder());
    const node = await startSecuredNode(known, { roles: new Map(), rules: [] });
    const expired = await known.certificate("old", { state: "expired" });
    for (const credential of [known.none, bearer(known.none, "nonsense"), expired]) {
      const client = new StandardClient(node.url, credential);
      const seen = client.watch();
      await until(() => seen.length > 0);
      assert.deepEqual([await client.check(), seen], ["SERVING", ["SERVING"]]);
      client.close();
    }
    await node.close();
  });

  test("counts towards the limits of the address, until the client leaves", { timeout }, async () => {
    const node = await startTestNode({ limits: { clientCallsMax: 2 } });
    const [watcher, probe] = [new StandardClient(node.url), new StandardClient(node.url)];
    const watches = [watcher.watch(), watcher.watch()];
    await until(() => watches.every((seen) => seen.length === 1));
    assert.equal(await probe.check(), "resource_exhausted");
    watcher.close();
    await until(async () => (await probe.check()) === "SERVING");
    probe.close();
    await node.close();
  });

  test("rejects a request of more than 16 KiB, and names that limit", { timeout }, async () => {
    const node = await startTestNode();
    const large = new Uint8Array((16 << 10) + 1);
    for (const [type, body] of [
      ["application/grpc", envelope(large)],
      ["application/proto", large],
    ] as const) {
      const request = { path: "/grpc.health.v1.Health/Check", headers: { "content-type": type }, body };
      const limit = detailIn(await rawRequest(node.url, request))?.limit;
      assert.deepEqual([limit?.name, limit?.value], ["request_max_bytes", 16_384n]);
    }
    await node.close();
  });
});
