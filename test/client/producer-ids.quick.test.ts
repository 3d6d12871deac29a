import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { startTestNode } from "../protocols/support/test-node.ts";

test("short-lived clients reuse producer ids, and store each record once", async () => {
  const node = await startTestNode();
  try {
    const appendAll = (round: number) =>
      [0, 1, 2].map((at) => connect(node.url).stream("s", { codec: text }).append(`${round}.${at}`));
    for (let round = 0; round < 20; round++) await Promise.all(appendAll(round));
    const { batches } = await node.streams.get("s").read({ startOffset: 0, maxBytes: 1 << 20, controlBatches: false });
    assert.equal(batches.length, 60);
    assert.equal(new Set(batches.map(({ batch }) => batch.producer?.id.join())).size, 3);
  } finally {
    await node.close();
  }
});
