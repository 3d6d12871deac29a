import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../../../test/support/streams.ts";
import type { LocalStream } from "../../../stream/local-stream.ts";
import { limitToEnd } from "./consumer-requests.ts";

test("a position that the leader has is accepted by a node that lags", async () => {
  const streams = await streamsOf(new MemoryFolder());
  const led = await streams.getForAppend("a");
  await led.append(payloadOf("1", "2", "3"));
  const lagging = new Proxy<LocalStream>(led, {
    get(_, name) {
      if (name === "highWatermark") return 1;
      if (name === "confirm") return () => Promise.reject(new Error("this node lags"));
      const value = Reflect.get(led, name, led);
      return typeof value === "function" ? value.bind(led) : value;
    },
  });
  assert.equal(await limitToEnd(lagging, 3), 3);
  await assert.rejects(limitToEnd(lagging, 4), /this node lags/);
  assert.equal(await limitToEnd(led, 4), 3);
});
