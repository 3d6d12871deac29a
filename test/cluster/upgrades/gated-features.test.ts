/** The features that release 1e7a800 would get wrong, during and after a rolling upgrade from it. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, test } from "node:test";
import { encodeMetaChange } from "../../../src/catalogue/change.ts";
import { encodeCatalogue, noneChosen } from "../../../src/wire/catalogue.ts";
import { gatedFeatures } from "../../../src/wire/features.ts";
import { ask, askRpc, bearer, type Credential, Credentials } from "../../protocols/support/secured-node.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { cliCommand } from "../../support/node-process.ts";
import { hasReleased, needsRelease, secondReleasedCommit, unpackReleased } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";

const folder = temporaryFolder();
const options = {
  timeout: 300_000,
  ...needsRelease(secondReleasedCommit),
};

const sources = path.join(folder, "released");

before(() => {
  fs.mkdirSync(sources);
  if (hasReleased(secondReleasedCommit)) unpackReleased(sources, secondReleasedCommit);
});

test("the release rejects a catalogue that has used a gated feature", options, async () => {
  const old = await import(path.join(sources, "src/wire/catalogue.ts"));
  const catalogue = { clusterId: new Uint8Array(16), streams: [], chosen: noneChosen };
  assert.notEqual(old.decodeCatalogue(encodeCatalogue(catalogue)), undefined);
  for (const feature of gatedFeatures) {
    assert.equal(old.decodeMetaChange(encodeMetaChange({ kind: "featureUsed", feature })), undefined);
    assert.equal(old.decodeCatalogue(encodeCatalogue({ ...catalogue, features: [feature] })), undefined);
  }
});

test(
  "closes, lifetimes, view, backlogs, due times and new dead-letter routes wait for the last upgrade, and old routes keep working",
  options,
  async () => {
    const program = releasedProgram(secondReleasedCommit);
    const known = await Credentials.create(path.join(folder, "certs"));
    const admin = await known.certificate("root", { roles: ["admin"] });
    const cluster = await startCluster({ nodes: ["n0", "n1", "n2"], tls: known.authority, program });
    /** Repeats a call while leaders change. */
    const rpc = async (at: number, name: string, message: object, credential = admin) => {
      let answer = { status: 0, body: "" };
      await until(async () => {
        answer = await askRpc(cluster.node(at).url, name, message, credential);
        return answer.status !== 503 && !answer.body.includes("doesn't answer");
      });
      return { status: answer.status, ...JSON.parse(answer.body) };
    };
    const upgrade = async (at: number) => {
      await cluster.node(at).end("SIGKILL");
      cluster.node(at).start({ program: cliCommand });
      await cluster.node(at).ready();
    };
    const route = (at: number, group: string, credential?: Credential) =>
      rpc(
        at,
        "ConsumerService/SetGroup",
        { stream: "a", group, deadLetterStream: "dead", deliveriesMax: 1 },
        credential,
      );
    /** Fails the record once. Resolves with whether it then left the group. */
    const isMoved = async (at: number, group: string) => {
      const { leaseId } = await rpc(at, "ConsumerService/ReceiveRecords", { stream: "a", group });
      await rpc(at, "ConsumerService/ReleaseRecords", { stream: "a", group, leaseId, offsets: ["0"] });
      const { status, records } = await rpc(at, "ConsumerService/ReceiveRecords", { stream: "a", group });
      assert.equal(status, 200);
      return records === undefined;
    };
    const view = { policy: JSON.stringify({ rules: [{ subject: "anonymous", allow: ["view"], streams: ["a"] }] }) };
    const delayed = (delayMs: number) => {
      const value = btoa(new Date(Date.now() + delayMs).toISOString());
      return { stream: "later", records: [{ headers: [{ name: "tailrace-due", value }] }] };
    };
    const lasting = { name: "lasting", settings: { idleTtlS: 3_600 } };
    const secret = "5".repeat(48);
    try {
      for (const name of ["a", "dead"]) await rpc(0, "StreamService/CreateStream", { name });
      await rpc(0, "LogService/Append", { stream: "a", records: [{ value: "AA==" }] });
      for (const group of ["during", "after"]) assert.equal((await route(0, group)).status, 200);
      await rpc(0, "ConsumerService/CommitCursor", { stream: "a", cursor: `tailrace_0123456789abcdef_${secret}` });

      await upgrade(0);
      const rejections = [
        await rpc(0, "AccessService/SetPolicy", view),
        await rpc(0, "AccessService/CreateToken", { allow: ["view"], streams: ["a"] }),
        await rpc(0, "AccessService/SetPolicy", { policy: view.policy.replace("view", "contribute") }),
        await rpc(0, "AccessService/CreateToken", { allow: ["contribute"], streams: ["a"] }),
        await route(0, "new"),
        await rpc(0, "StreamService/CloseStream", { name: "dead" }),
        await rpc(0, "StreamService/CreateStream", lasting),
        await rpc(0, "StreamService/CreateStream", { name: "late", startOffset: "7" }),
        await rpc(0, "LogService/Append", delayed(0)),
      ];
      for (const { message } of rejections) assert.match(message, /these nodes can't: n1 \(version .*n2 \(version/);
      assert.equal((await route(0, "during")).status, 200);
      assert.equal(await isMoved(0, "during"), true);

      const busy = { stream: "busy", group: "g" };
      for (const keys of [Array(1_000).fill("AA=="), ["AQ=="]]) {
        await rpc(0, "LogService/Append", { stream: "busy", records: keys.map((key) => ({ key })) });
      }
      await rpc(0, "ConsumerService/ReceiveRecords", { ...busy, leaseMs: 600_000 });
      await upgrade(1);
      assert.equal((await rpc(0, "ConsumerService/ReceiveRecords", { ...busy, waitMs: 2_000 })).records, undefined);

      await upgrade(2);
      const { records } = await rpc(0, "ConsumerService/ReceiveRecords", { ...busy, waitMs: 20_000 });
      assert.equal(records[0].offset, "1000");
      // The node that sets the record aside is not the one at which the worker waits.
      const [later, dueMs] = [{ stream: "later", group: "g" }, Date.now() + 1_500];
      assert.equal((await rpc(0, "LogService/Append", delayed(1_500))).status, 200);
      const early = await rpc(1, "ConsumerService/ReceiveRecords", later);
      const due = early.records ? early : await rpc(2, "ConsumerService/ReceiveRecords", { ...later, waitMs: 20_000 });
      assert.ok(due.records.length === 1 && Date.now() >= dueMs);
      assert.equal((await rpc(1, "AccessService/SetPolicy", view)).status, 200);
      assert.equal(await isMoved(2, "after"), true);

      for (const at of [0, 1, 2]) {
        const read = { method: "GET", path: "/v1/streams/a/records" };
        await until(async () => (await ask(cluster.node(at).url, read, known.none)).status === 200);
        // At least two of these nodes must forward to the leader of `_consumers`.
        const rights = { allow: ["read", "configure", "append"], streams: ["*"] };
        const { token, accessToken } = await rpc(at, "AccessService/CreateToken", rights);
        assert.equal((await route(at, `g${at}`, bearer(known.none, token))).status, 200);
        assert.equal((await rpc(at, "AccessService/RevokeToken", { id: accessToken.id })).status, 200);
        // The leader of `_consumers` may learn of the revocation later than this node.
        for (const { url } of cluster.nodes)
          await until(async () => (await ask(url, read, bearer(known.none, token))).status === 401);
        assert.equal(await isMoved(at, `g${at}`), false);
      }
      // Only the leader of `_consumers` has this series, and leaders still move after the restarts.
      const metrics = await eventually(async () => {
        const pages = await Promise.all(
          cluster.urls.map((url) => ask(url, { method: "GET", path: "/metrics" }, admin)),
        );
        const metrics = pages.map(({ body }) => body).join("");
        assert.match(metrics, /cursor="tailrace_0123456789abcdef_…"/);
        return metrics;
      });
      assert.ok(!metrics.includes(secret));
      const { cluster: status } = await rpc(2, "ClusterService/GetServers", {});
      assert.deepEqual(status.downgrade.blockedBy.slice(-5).sort(), [
        "key_backlogs",
        "push",
        "route_setters",
        "token_signers",
        "view",
      ]);
      assert.equal((await rpc(0, "StreamService/CreateStream", lasting)).status, 200);
      assert.equal((await rpc(1, "StreamService/CloseStream", { name: "lasting" })).status, 200);
    } finally {
      await cluster.close();
    }
  },
);
