import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../test/support/properties.ts";
import { lacksMajority, lostMicrosSince, outagesMax, type ServedSpan, withLateOutage, withSpans } from "./uptime.ts";

const steps = fc.array(fc.record({ gap: fc.nat(50), length: fc.nat(50), down: fc.subarray(["a", "b", "c"]) }), {
  minLength: 1,
  maxLength: 3 * outagesMax,
  size: "max",
});

function spansOf(drawn: readonly { gap: number; length: number; down: string[] }[]): ServedSpan[] {
  let endMicros = 0;
  return drawn.map(({ gap, length, down }, at) => {
    const startMicros = at === 0 ? 0 : endMicros + gap;
    endMicros = startMicros + length;
    return { startMicros, endMicros, down };
  });
}

test("the lost time is exact for few outages, and never too low for many", async () => {
  const placements = fc.subarray(["a", "b", "c", "d"]);
  const property = fc.property(steps, placements, fc.nat(10_000), (drawn, nodes, sinceMicros) => {
    const spans = spansOf(drawn);
    const uptime = withSpans(undefined, spans) ?? assert.fail();
    const usable = spans
      .filter(({ down }) => !lacksMajority(nodes, down))
      .reduce((sum, span) => sum + Math.max(span.endMicros - Math.max(span.startMicros, sinceMicros), 0), 0);
    const exact = Math.max(uptime.endMicros - sinceMicros, 0) - usable;
    const lost = lostMicrosSince(uptime, sinceMicros, [nodes]);
    assert.ok(uptime.outages.length <= outagesMax);
    assert.ok(2 * spans.length <= outagesMax ? lost === exact : lost >= exact, `${lost} against ${exact}`);
  });
  await fc.assert(property, { numRuns: 50 });
});

test("a report that arrives again, or late, changes nothing", () => {
  const spans = spansOf([1, 2, 3].map(() => ({ gap: 10, length: 10, down: [] })));
  const uptime = withSpans(undefined, spans);
  assert.deepEqual(withSpans(uptime, spans), uptime);
  assert.deepEqual(withSpans(uptime, [{ startMicros: 0, endMicros: 50, down: [] }]), uptime);
});

test("an outage that is reported late adds only what the record lacks, once", () => {
  const spans = [
    { startMicros: 0, endMicros: 20, down: [] },
    { startMicros: 30, endMicros: 100, down: [] },
  ];
  const late = { startMicros: 10, endMicros: 60, lostMicros: 50, nodes: ["b"] };
  const uptime = withLateOutage(withSpans(undefined, spans) ?? assert.fail(), late);
  assert.deepEqual([lostMicrosSince(uptime, 0, [["b"]]), lostMicrosSince(uptime, 0, [["c"]])], [50, 10]);
  assert.equal(withLateOutage(uptime, late), uptime);
});

test("after thousands of outages, streams of any age still count most of the uptime", () => {
  const spans = spansOf(Array.from({ length: 3_000 }, () => ({ gap: 10, length: 10, down: [] })));
  const uptime = withSpans(undefined, spans) ?? assert.fail();
  for (let age = 20; age < uptime.endMicros; age *= 2)
    assert.ok(lostMicrosSince(uptime, uptime.endMicros - age, [[]]) < 0.6 * age, `at the age ${age}`);
});
