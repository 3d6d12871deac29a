import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { createClient } from "../common/client.ts";
import { connect, type Tailrace } from "../index.ts";
import { createChecked } from "./create.ts";

test("a creation succeeds if the response repeats only the given settings, as for a caller without view", async () => {
  const transport = createRouterTransport((router) =>
    router.rpc(StreamService.method.createStream, ({ settings }) => ({ created: true, stream: { settings } })),
  );
  for (const settings of [{ contentType: "text/plain" }, { expiresAt: { seconds: 4n } }, { idleTtlS: 5n }])
    assert.equal((await createChecked(createClient(transport), "s", settings)).created, true);
});

/** A client of a cluster that rejects all creations. */
function overloaded(retryAfterMs: number): Tailrace {
  const value = {
    reason: Reason.LIMIT,
    fate: Fate.NOTHING_WRITTEN,
    limit: { name: "overload_delay_ms" },
    retryAfterMs,
  };
  const error = new ConnectError("overloaded", Code.ResourceExhausted, {}, [{ desc: ErrorDetailSchema, value }]);
  const transport = createRouterTransport((router) =>
    router.rpc(StreamService.method.createStream, () => Promise.reject(error)),
  );
  return connect("http://127.0.0.1:1", { transport });
}

test("a creation doesn't wait for an overload for more than a minute", async () => {
  await using client = overloaded(60_001);
  await assert.rejects(client.stream("s").create(), { isThrottled: true });
});

test("closing the client ends a creation that waits", async () => {
  const client = overloaded(30_000);
  await Promise.all([assert.rejects(client.stream("s").create(), { kind: "aborted" }), client.close()]);
});
