import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../../test/support/manual-clock.ts";
import type { Caller } from "../../../access/caller.ts";
import { subjectBytes } from "../../../access/subject.ts";
import { querySubjectsMax, Renewals, userMaxBytes } from "./renewals.ts";
import { Signers } from "./signers.ts";

function callerOf(name: string, expiresAtS: number): Caller {
  return { subject: { name, roles: [], isAdministrator: false }, expiresAtMicros: expiresAtS * 1e6 };
}

test("remembers the token that expires last, and ignores certificates", () => {
  const renewals = new Renewals(new ManualClock(0), new Signers(() => {}));
  for (const expiresAtS of [5, 9, 7]) renewals.add(callerOf("jwt:i:a", expiresAtS));
  renewals.add(callerOf("cert:a", 9));
  assert.equal(renewals.after(callerOf("jwt:i:a", 8))[0]?.expiresAtMicros, 9e6);
  assert.deepEqual(renewals.after(callerOf("jwt:i:a", 9)), []);
  assert.deepEqual(renewals.after(callerOf("cert:a", 1)), []);
  assert.deepEqual(renewals.latest(["jwt:i:a", "jwt:i:b", "cert:a"]), [callerOf("jwt:i:a", 9)]);
});

test("batches the lookups of all calls into queries of bounded size", async () => {
  const clock = new ManualClock(0);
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
  assert.equal(renewals.after(callerOf("jwt:i:0", 5))[0]?.expiresAtMicros, 9e6);
  assert.deepEqual(renewals.after(callerOf("jwt:i:unasked", 5)), []);
});

function scoped(name: string, expiresAtS: number, ...streams: string[]): Caller {
  const caller = callerOf(name, expiresAtS);
  return { ...caller, subject: { ...caller.subject, scope: [{ operations: ["view"], streams }] } };
}

test("keeps dozens of one user's scopes, within a limit", () => {
  const renewals = new Renewals(new ManualClock(0), new Signers(() => {}));
  for (let at = 0; at < 1_000; at++) renewals.add(scoped("jwt:i:a", 9, `chats/${at}`));
  const kept = renewals.latest(["jwt:i:a"]);
  assert.ok(kept.length >= 100, `${kept.length}`);
  assert.ok(kept.reduce((sum, { subject }) => sum + subjectBytes(subject), 0) <= userMaxBytes);
});

test("neither other scopes nor other users displace the renewal of an open call, until it ends", () => {
  const renewals = new Renewals(new ManualClock(0), new Signers(() => {}));
  const [open, renewal] = [scoped("jwt:i:a", 5, "mine"), scoped("jwt:i:a", 6, "mine")];
  // These are few users, but many bytes.
  const large = Array.from({ length: 100 }, () => "x".repeat(250));
  const addUsers = (prefix: string) => {
    for (let at = 0; at < 500; at++) renewals.add(scoped(`jwt:i:${prefix}${at}`, 9, ...large));
  };
  const release = renewals.hold(open);
  renewals.add(renewal);
  for (let at = 0; at < 500; at++) renewals.add(scoped("jwt:i:a", 9, `chats/${at}`));
  addUsers("b");
  assert.ok(renewals.after(open).includes(renewal));
  release();
  addUsers("c");
  assert.deepEqual(renewals.after(open), []);
});

test("forgets a user once all their tokens have expired", () => {
  const clock = new ManualClock(0);
  const renewals = new Renewals(clock, new Signers(() => {}));
  renewals.add(callerOf("jwt:i:gone", 5));
  const kept = [scoped("jwt:i:kept", 9, "long"), scoped("jwt:i:kept", 5, "short")];
  for (const caller of kept) renewals.add(caller);
  clock.nowMicros = () => 6e6;
  renewals.add(callerOf("jwt:i:new", 9));
  // A token that was kept would be valid again.
  clock.nowMicros = () => 0;
  assert.deepEqual(renewals.latest(["jwt:i:gone", "jwt:i:kept"]), kept);
});
