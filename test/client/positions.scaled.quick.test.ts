/** Positions that a reader saves in order to resume later. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { isLong } from "../support/long.ts";
import { chooseSeed, seeded } from "../support/seeded.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

test("C096: a tail continues from the position of any heartbeat, without a gap or a duplicate", {
  timeout: 120_000,
}, async () => {
  const random = seeded(chooseSeed("heartbeats"), 1);
  await using tailrace = connect(node.url);
  const stream = tailrace.stream("s", { codec: text });
  await stream.append("0");
  let appended = 1;
  let position = 0n;
  const received: string[] = [];
  for (let i = 0; i < (isLong ? 500 : 100); i++) {
    const appending = Promise.all(Array.from({ length: 3 }, () => stream.append(`${appended++}`)));
    const start = { at: { case: "offset" as const, value: position } };
    const tail = tailrace.services.log.tail({ streams: [{ stream: "s", start }], heartbeatMs: 100 });
    let framesLeft = random.between(1, 3);
    // Records after the last heartbeat are read again.
    const unsaved: string[] = [];
    for await (const { frame } of tail) {
      if (frame.case === "batch") unsaved.push(...frame.value.records.map(({ value }) => text.decode(value) as string));
      if (frame.case === "heartbeat") {
        position = frame.value.nextOffset;
        received.push(...unsaved.splice(0));
      }
      if (--framesLeft === 0) break;
    }
    await appending;
  }
  for await (const { value } of stream.read({ from: Number(position) })) received.push(value);
  assert.deepEqual(
    received,
    Array.from({ length: appended }, (_, i) => `${i}`),
  );
});
