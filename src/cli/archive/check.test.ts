import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { ListArchivedStreamsResponseSchema } from "../../wire/gen/tailrace/v1/archive_pb.ts";
import { loggedProgress } from "../common/progress.ts";
import { archivedStreams } from "./check.ts";

test("a long search for archived streams shows its progress until it ends", async () => {
  const [clock, lines] = [new ManualClock(), [] as string[]];
  const pages = [{ nextPageToken: "a" }, { nextPageToken: "b" }, { streams: [{ name: "orders" }] }];
  const listArchivedStreams = async () => {
    await clock.pass(30_000);
    return create(ListArchivedStreamsResponseSchema, pages.shift());
  };
  const progress = loggedProgress(clock, (line) => lines.push(line));
  for await (const { name } of archivedStreams({ listArchivedStreams }, progress)) lines.push(name);
  await clock.pass(30_000);
  assert.deepEqual(lines, [
    "checked pages of the list of streams: 1",
    "checked pages of the list of streams: 2",
    "orders",
  ]);
});
