import assert from "node:assert/strict";
import { test } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { createClient } from "../common/client.ts";
import { createChecked } from "./create.ts";

test("a creation succeeds if the response repeats only the given settings, as for a caller without view", async () => {
  const transport = createRouterTransport((router) =>
    router.rpc(StreamService.method.createStream, ({ settings }) => ({ created: true, stream: { settings } })),
  );
  for (const settings of [{ contentType: "text/plain" }, { expiresAt: { seconds: 4n } }, { idleTtlS: 5n }])
    assert.equal((await createChecked(createClient(transport), "s", settings)).created, true);
});
