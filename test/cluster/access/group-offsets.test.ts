import assert from "node:assert/strict";
import { test } from "node:test";
import { askRpc, Credentials } from "../../protocols/support/secured-node.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";

test("no node shows the end of a stream to a caller that may only configure it", { timeout: 180_000 }, async () => {
  const known = await Credentials.create(temporaryFolder());
  const admin = await known.certificate("root", { roles: ["admin"] });
  const cluster = await startCluster({ nodes: 3, tls: known.authority });
  const ana = await known.certificate("ana");
  /** Repeats a call while leaders change. */
  const rpc = async (at: number, name: string, message: object, credential = admin) => {
    let answer = { status: 0, body: "" };
    await until(async () => {
      answer = await askRpc(cluster.node(at).url, name, message, credential);
      return answer.status !== 503;
    });
    assert.equal(answer.status, 200, answer.body);
    return JSON.parse(answer.body);
  };
  try {
    const rules = [{ subject: "cert:ana", allow: ["configure"], streams: ["s"] }];
    await rpc(0, "AccessService/SetPolicy", { policy: JSON.stringify({ rules }) });
    // Two nodes have no copy of the stream.
    await rpc(0, "StreamService/CreateStream", { name: "s", settings: { replicationFactor: 1 } });
    await rpc(0, "LogService/Append", { stream: "s", records: [{ value: "AA==" }], expectedOffset: "0" });
    for (const at of [0, 1, 2]) {
      // After this, the node has applied the policy.
      await rpc(at, "StreamService/GetStream", { name: "s" });
      const [cursor, group] = [
        { stream: "s", cursor: `c${at}` },
        { stream: "s", group: `g${at}` },
      ];
      const offsets = [
        (await rpc(at, "ConsumerService/SetCursor", { ...cursor, offset: "9" }, ana)).cursor.offset,
        (await rpc(at, "ConsumerService/SetGroup", { ...group, offset: "9" }, ana)).group.nextOffset,
        (await rpc(at, "ConsumerService/GetCursor", cursor)).cursor.offset,
        (await rpc(at, "ConsumerService/GetGroup", group)).group.nextOffset,
      ];
      assert.deepEqual(offsets, ["9", "9", "1", "1"]);
    }
  } finally {
    await cluster.close();
  }
});
