/** A try that the network holds back changes nothing when it arrives after its call has ended. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { inScene, lateRequests } from "./support/late-requests.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

for (const [title, run] of Object.entries(lateRequests)) test(title, () => inScene(node.url, node.url, run));

test("a caller who may not view a stream is as safe", async () => {
  const permissions = new Permissions();
  permissions.use({ roles: new Map(), rules: [{ subject: "anonymous", allow: ["delete", "append"], streams: ["*"] }] });
  const guarded = await startTestNode({ permissions, isAudited: true });
  await inScene(guarded.url, guarded.url, async ({ name, proxy, late, stream }) => {
    await guarded.streams.create(name, {});
    await stream.append("old");
    await proxy.holding("TrimStream", () => late.trim(1));
    await proxy.holding("Append", () => late.close());
    await proxy.holding("DeleteStream", () => late.delete());
    const next = (await guarded.streams.create(name, {})).stream;
    await stream.append("new");
    // The tries that only fetch a stamp or an id are not audited.
    assert.deepEqual(
      guarded.audited.map(({ outcome }) => outcome),
      ["ok", "ok", "ok"],
    );
    await proxy.release();
    assert.deepEqual([next.deleted, next.logStart, next.closed], [false, 0, false]);
  }).finally(() => guarded.close());
});

test("once a process has a stamp, its creations, closes and later commits take one request each", () =>
  inScene(node.url, node.url, async ({ name, proxy, late, far }) => {
    await late.create();
    await late.cursor("c").commit(0);
    await far.stream(`${name}/closed`).close();
    await using other = connect(proxy.url, { resolver: async function* () {} });
    const since = proxy.methods.length;
    const stream = other.stream(`${name}/a`);
    await stream.create();
    await stream.append(new Uint8Array(1));
    await late.cursor("c").commit(0);
    await stream.close();
    await other.stream(`${name}/b`).append(new Uint8Array(1), { close: true });
    assert.deepEqual(proxy.methods.slice(since), ["CreateStream", "Append", "CommitCursor", "Append", "Append"]);
  }));
