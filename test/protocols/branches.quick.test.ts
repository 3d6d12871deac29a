import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { payloadOf } from "../support/streams.ts";
import { startTestNode } from "./support/test-node.ts";

test("a new branch ends the tails beyond it, although they have no digest and the stream is as long as before", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  await using client = connect(node.url);
  const stream = await node.streams.getForAppend("s");
  await stream.append(payloadOf("0", "1"));
  const tail = client.services.log.tail({ streams: [{ stream: "s", start: { at: { case: "offset", value: 2n } } }] });
  const frames = tail[Symbol.asyncIterator]();
  await frames.next();
  const nextFrameAfterBranch = async (offset: number) => {
    await node.meta.append({ kind: "branched", ends: new Map([[stream.id, offset]]) });
    await stream.append(payloadOf("next"));
    for (;;) {
      const { frame } = (await frames.next()).value;
      if (frame.case !== "heartbeat") return frame.case;
    }
  };
  assert.equal(await nextFrameAfterBranch(2), "batch");
  await assert.rejects(nextFrameAfterBranch(1), /has lost records: it was recovered at offset 1/);
});
