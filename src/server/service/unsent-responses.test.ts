import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { stalledCall } from "../../../test/support/stalled-call.ts";
import { UnsentResponses } from "./unsent-responses.ts";

test("a client that reads none of its responses loses the oldest, and others keep theirs", () => {
  const unsent = new UnsentResponses(8_000_000);
  const exchanges = ["modest", ...Array(7).fill("greedy")].map((client) => {
    const { channel } = stalledCall(client, new ManualClock());
    channel.unsent = unsent;
    channel.end(new Uint8Array(1_000_000));
    return channel;
  });
  assert.deepEqual(
    exchanges.map(({ isClosed }) => isClosed),
    [false, true, true, false, false, false, false, false],
  );
});
