import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { quotaIn } from "../../wire/quota.ts";
import { Ledger } from "./ledger.ts";

test("the accounts of users who have left are dropped, and the others stay exact", () => {
  const streams = new Map([[1, { id: 1, name: "u/staying/a" }]]);
  const catalogue = {
    end: 1_000,
    idOf: () => undefined,
    peek: (id: number) => streams.get(id),
    scan: () => streams.values(),
    byName: (start: string) => [...streams.values()].filter(({ name }) => name >= start).sort(byName),
  };
  const clock = new ManualClock();
  const ledger = new Ledger({ clock, catalogue: () => catalogue, peek: () => undefined, residentMax: 10_000 });
  ledger.setQuotas([{ ...quotaIn(), prefix: "u/{sub}/", maxStreams: 10 }]);
  for (let id = 2; id < 1_000; id++) {
    const name = `u/${id}/a`;
    ledger.accountsOf(name);
    streams.set(id, { id, name });
    ledger.added(id, name);
    streams.delete(id);
    ledger.removed(id, name);
    assert.equal(ledger.accountsOf("u/staying/b")[0]?.streams, 1);
  }
  const kept = ledger.books[0]?.accounts.size ?? 0;
  assert.ok(kept > 0 && kept <= 102, `${kept} accounts`);
});

function byName(a: { name: string }, b: { name: string }): number {
  return a.name < b.name ? -1 : 1;
}

test("the changes of deleted streams are not kept for other nodes", () => {
  const catalogue = { end: 0, idOf: () => undefined, peek: () => undefined, scan: () => [], byName: () => [] };
  const peeked: number[] = [];
  const peek = (id: number) => void peeked.push(id);
  const ledger = new Ledger({ clock: new ManualClock(), catalogue: () => catalogue, peek, residentMax: 10_000 });
  ledger.setQuotas([{ ...quotaIn(), prefix: "u/{sub}/", maxStreams: 10 }]);
  const { change } = ledger.sizesAfter(0);
  for (let id = 1; id <= 10_000; id++) {
    ledger.added(id, `u/${id}/a`);
    if (id !== 7) ledger.removed(id, `u/${id}/a`);
  }
  peeked.length = 0;
  assert.deepEqual([ledger.sizesAfter(change).hasMore, peeked], [false, [7]]);
});
