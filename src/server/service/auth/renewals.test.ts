import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../../test/support/manual-clock.ts";
import type { Caller } from "../../../access/caller.ts";
import { querySubjectsMax, Renewals } from "./renewals.ts";
import { Signers } from "./signers.ts";

function callerOf(name: string, expiresAtMicros: number): Caller {
  return { subject: { name, roles: [], isAdministrator: false }, expiresAtMicros };
}

test("remembers the token that expires last, and ignores certificates", () => {
  const renewals = new Renewals(new ManualClock(), new Signers(() => {}));
  for (const expiresAtMicros of [5, 9, 7]) renewals.add(callerOf("jwt:i:a", expiresAtMicros));
  renewals.add(callerOf("cert:a", 9));
  assert.equal(renewals.after(callerOf("jwt:i:a", 8))?.expiresAtMicros, 9);
  assert.equal(renewals.after(callerOf("jwt:i:a", 9)), undefined);
  assert.equal(renewals.after(callerOf("cert:a", 1)), undefined);
  assert.deepEqual(renewals.latest(["jwt:i:a", "jwt:i:b", "cert:a"]), [callerOf("jwt:i:a", 9)]);
});

test("batches the lookups of all calls into queries of bounded size", async () => {
  const clock = new ManualClock();
  const renewals = new Renewals(clock, new Signers(() => {}));
  const questions: (readonly string[])[] = [];
  renewals.askOthers = async (names) => {
    questions.push(names);
    return [callerOf(names[0] ?? "", 9), callerOf("jwt:i:unasked", 9)];
  };
  const callers = Array.from({ length: querySubjectsMax + 1 }, (_, at) => callerOf(`jwt:i:${at}`, 5));
  const sought = Promise.all([...callers, ...callers.slice(0, 1)].map((caller) => renewals.seek(caller)));
  await clock.pass(1_000);
  await sought;
  assert.deepEqual(
    questions.map(({ length }) => length),
    [querySubjectsMax, 2],
  );
  assert.equal(renewals.after(callerOf("jwt:i:0", 5))?.expiresAtMicros, 9);
  assert.equal(renewals.after(callerOf("jwt:i:unasked", 5)), undefined);
});
