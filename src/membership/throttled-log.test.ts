import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { pino } from "pino";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { ThrottledLog } from "./throttled-log.ts";

function make(): { throttledLog: ThrottledLog; clock: ManualClock; lines: string[] } {
  const lines: string[] = [];
  const logger = pino({ base: null, timestamp: false }, { write: (line: string) => lines.push(JSON.parse(line).msg) });
  const clock = new ManualClock();
  return { throttledLog: new ThrottledLog(logger, clock), clock, lines };
}

describe("problems with peers", () => {
  test("are logged once a minute for each peer", () => {
    const { throttledLog, clock, lines } = make();
    for (let i = 0; i < 1_000; i++) {
      throttledLog.report("a", "a says nonsense");
      if (i % 2 === 0) throttledLog.report("b", "b says nonsense", "error");
    }
    assert.deepEqual(lines, ["a says nonsense", "b says nonsense"]);
    clock.take(59_999);
    throttledLog.report("a", "a says nonsense");
    assert.equal(lines.length, 2);
    clock.take(1);
    throttledLog.report("a", "a says nonsense");
    assert.equal(lines.length, 3);
  });

  test("cost at most a hundred lines a minute, plus one about the limit", () => {
    const { throttledLog, clock, lines } = make();
    for (let i = 0; i < 5_000; i++) throttledLog.report(`peer ${i}`, `peer ${i} says nonsense`);
    assert.equal(lines.length, 101);
    assert.equal(lines[100], "More than 100 peers had problems within a minute. Only the first 100 are logged");
    clock.take(60_000);
    throttledLog.report("peer 4999", "peer 4999 says nonsense");
    assert.equal(lines[101], "peer 4999 says nonsense");
  });

  test("are truncated if the message is too long", () => {
    const { throttledLog, lines } = make();
    const name = "n".repeat(300);
    throttledLog.report(name, "x".repeat(1 << 20));
    throttledLog.report(`${name}, too`, "y");
    assert.deepEqual(lines, ["x".repeat(2_000)]);
  });
});
