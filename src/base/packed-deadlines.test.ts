import assert from "node:assert/strict";
import { test } from "node:test";
import { SimRandom } from "../sim/common/random.ts";
import { PackedDeadlines } from "./packed-deadlines.ts";

test("exactly the ids that are due are taken, however their deadlines have changed", () => {
  const random = SimRandom.of(1, 0);
  const [deadlines, model] = [new PackedDeadlines(), new Map<number, number>()];
  for (let now = 0; now < 40; now++) {
    for (let changes = 0; changes < (now < 20 ? 500 : 0); changes++) {
      const id = random.between(0, 9_000);
      const at = random.chance(0.1) ? Number.POSITIVE_INFINITY : now + random.between(-2, 15);
      deadlines.set(id, at);
      model.set(id, at);
    }
    const expected = [...model].flatMap(([id, at]) => (at <= now && model.delete(id) ? id : []));
    const first = deadlines.takeDue(now, 7);
    assert.equal(first.length, Math.min(expected.length, 7));
    assert.deepEqual([...first, ...deadlines.takeDue(now, 1e6)].sort(), expected.sort());
  }
  assert.equal(deadlines.isEmpty, true);
});

test("ids that are due again and again don't keep the others waiting", () => {
  const deadlines = new PackedDeadlines();
  for (let id = 0; id < 6; id++) deadlines.set(id, 0);
  const taken = [1, 2, 3].flatMap(() => {
    const ids = deadlines.takeDue(0, 2);
    for (const id of ids) deadlines.set(id, 0);
    return ids;
  });
  assert.deepEqual(taken, [0, 1, 2, 3, 4, 5]);
});
