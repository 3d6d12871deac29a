import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { FullDiskWatch } from "./full-disk-watch.ts";

test("a full disk is reported once, and once when it has space again", async () => {
  const clock = new ManualClock(1e15);
  let noSpace: NoSpaceError | undefined = new NoSpaceError("1 byte is free", "ENOSPC");
  const events: string[] = [];
  const watch = new FullDiskWatch({
    clock,
    noSpace: () => noSpace,
    becameFull: ({ message }) => events.push(message),
    hasSpaceAgain: () => events.push("has room"),
  });
  await clock.pass(30_000);
  assert.deepEqual(events, ["1 byte is free"]);
  noSpace = undefined;
  await clock.pass(30_000);
  assert.deepEqual(events, ["1 byte is free", "has room"]);
  noSpace = new NoSpaceError("none is free", "ENOSPC");
  await clock.pass(5_000);
  assert.deepEqual(events, ["1 byte is free", "has room", "none is free"]);
  noSpace = new NoSpaceError("the quota is used up", "EDQUOT");
  await clock.pass(30_000);
  assert.equal(events.at(-1), "the quota is used up");
  watch.stop();
  noSpace = undefined;
  await clock.pass(5_000);
  assert.equal(events.length, 4);
});
