import assert from "node:assert/strict";
import { test } from "node:test";
import { pino } from "pino";
import { ManualClock } from "../../../../test/support/manual-clock.ts";
import type { Notice } from "../../../model/notice.ts";
import { NoticeWatch, repeatIntervalMs } from "./notice-watch.ts";

test("a notice is logged when it begins, gets worse and ends, and once a day", async () => {
  const clock = new ManualClock();
  const logged: string[] = [];
  const logger = pino({ base: null, timestamp: false }, { write: (line: string) => void logged.push(line) });
  const notice: Notice = { kind: "a", severity: "warning", what: "a key is old", todo: "Replace it" };
  let notices: readonly Notice[] = [notice];
  const watch = new NoticeWatch({ clock, logger, notices: () => notices });
  /** Lets a minute pass, and returns the lines that were logged meanwhile. */
  const minute = async () => {
    const before = logged.length;
    await clock.pass(60_000);
    return logged.slice(before).map((line) => {
      const { level, notice: kind, msg } = JSON.parse(line);
      return `${level} ${kind}: ${msg}`;
    });
  };
  assert.equal(logged.length, 1);
  assert.deepEqual(await minute(), []);
  notices = [{ ...notice, what: "a key is older" }];
  assert.deepEqual(await minute(), [], "a change of wording is not logged");
  notices = [{ ...notice, severity: "problem", what: "a key is too old" }];
  assert.deepEqual(await minute(), ["50 a: A key is too old. Replace it"]);
  clock.take(repeatIntervalMs - 60_000);
  assert.deepEqual(await minute(), ["50 a: A key is too old. Replace it"]);
  notices = [];
  assert.deepEqual(await minute(), ["30 a: Resolved: a key is too old"]);
  watch.stop();
});
