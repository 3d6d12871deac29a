import assert from "node:assert/strict";
import { test } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import { LogService, TailEndReason } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { connect } from "../index.ts";

/** A client whose tails get these heartbeats, and then a close. */
function clientWith(...heartbeats: [stream: number, stale: boolean][]) {
  const transport = createRouterTransport(({ service }) =>
    service(LogService, {
      read: () => ({ streamId: 1n }),
      tail: async function* () {
        for (const [stream, stale] of heartbeats) yield { stream, frame: { case: "heartbeat", value: { stale } } };
        yield { frame: { case: "end", value: { reason: TailEndReason.CLOSED } } };
      },
    }),
  );
  return connect("http://a", { transport });
}

test("a client is offline only once all its streams are stale", async () => {
  await using client = clientWith([0, false], [1, true], [0, false], [1, true], [0, true]);
  await client.services.log.read({ stream: "b" });
  const states = [];
  for await (const { frame } of client.services.log.tail({ streams: [{ stream: "a" }, { stream: "b" }] })) {
    if (frame.case === "heartbeat") states.push(client.connection.state);
  }
  assert.deepEqual(states, ["online", "online", "online", "online", "offline"]);
});

test("a reader is told when its stream turns stale, and when it is current again", async () => {
  await using client = clientWith([0, false], [0, true], [0, true], [0, false]);
  const told: boolean[] = [];
  await client
    .stream("a")
    .read({ follow: true, onStaleness: (why) => told.push(why !== undefined) })
    .next();
  assert.deepEqual(told, [true, false]);
});
