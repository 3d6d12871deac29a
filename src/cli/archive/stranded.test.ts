import assert from "node:assert/strict";
import { test } from "node:test";
import { StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { reportStranded } from "./stranded.ts";

async function salvagedWith(copy: object) {
  const run = { streamId: 7n, name: "s", startOffset: 0n, endOffset: 5n, keys: ["archive/7/0123abcd"], bytes: 9n };
  const streams = [{ name: "saved/s/0-0123abcd", logStart: 0n, ...copy }];
  const client = {
    archive: { listStrandedObjects: async () => ({ runs: [run], failures: [], nextPageToken: "" }) },
    streams: { listStreams: async () => ({ streams, nextPageToken: "" }) },
  };
  return (await reportStranded(client as never, "saved/")).runs[0]?.salvaged;
}

test("a salvaged copy that is unavailable counts as unknown, not as empty", async () => {
  assert.deepEqual(await salvagedWith({ highWatermark: 5n }), { records: 5, streams: ["saved/s/0-0123abcd"] });
  assert.equal(await salvagedWith({ highWatermark: 0n, state: StreamState.UNAVAILABLE }), undefined);
});
