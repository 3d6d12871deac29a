import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ListStreamsResponseSchema, StreamState } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { pageResponse } from "./streams.ts";

test("a list has the zeros of an empty stream, but none for what is unknown of an unavailable one", async () => {
  const known = { settingsVersion: 1n, settings: { retentionAgeS: 0n }, replicas: { voters: ["a"] } };
  const streams = [
    { name: "empty", id: 2n, ...known },
    { name: "down", id: 3n, ...known, state: StreamState.UNAVAILABLE },
  ];
  const response = pageResponse(create(ListStreamsResponseSchema, { streams }), new Map());
  const [empty, down] = JSON.parse(await response.text()).streams;
  assert.deepEqual([empty.logStart, empty.highWatermark, empty.storedBytes, empty.closed], ["0", "0", "0", false]);
  assert.deepEqual(down, {
    name: "down",
    id: "3",
    settings: empty.settings,
    settingsVersion: "1",
    state: "STREAM_STATE_UNAVAILABLE",
    replicas: { voters: ["a"], leader: "" },
  });
});
