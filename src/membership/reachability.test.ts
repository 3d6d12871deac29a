import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { ReachabilityChecks } from "./reachability.ts";
import type { GreetAnswer, Greeting } from "./types.ts";

const greeting: Greeting = {
  ...{ node: "a", disk: "d", instance: "1", version: "1", clusterId: "", peerAddress: "a:1", apiUrl: "", region: "" },
  ...{ role: "voter", nowMicros: 0, bootstrapExpect: 0, acquaintances: [] },
};

test("an address is checked once if it works, again later if it fails, and again for a new process", async () => {
  const clock = new ManualClock();
  const called: string[] = [];
  let answer: (() => GreetAnswer) | undefined;
  const checks = new ReachabilityChecks(clock, async ({ peerAddress }) => {
    called.push(peerAddress);
    if (!answer) throw new Error("nobody answers");
    return answer();
  });
  const asks = () => Promise.all([checks.check(greeting), checks.check(greeting)]);
  const nobody = { why: "nobody answers", rival: undefined };
  assert.deepEqual(await asks(), [nobody, nobody]);
  assert.deepEqual(called, ["a:1"]);
  await clock.pass(3_000);
  answer = () => ({
    greeting: { ...greeting, node: "b", instance: "2" },
    unreachable: "",
    refused: "",
    original: "",
    isLost: false,
  });
  const wrong = { why: 'the node "b" answers there, not "a"', rival: undefined };
  assert.deepEqual([await checks.check(greeting), await checks.check(greeting)], [wrong, wrong]);
  await clock.pass(3_000);
  const reached = { why: "", rival: undefined };
  answer = () => ({ greeting, unreachable: "", refused: "", original: "", isLost: false });
  for (let i = 0; i < 3; i++) assert.deepEqual(await checks.check(greeting), reached);
  await clock.pass(300_000);
  assert.deepEqual(await checks.check(greeting), reached);
  assert.equal(called.length, 3);
  answer = undefined;
  assert.deepEqual(await checks.check({ ...greeting, instance: "2" }), nobody);
  assert.equal(called.length, 4);
});

test("another process with the same node id is a rival for as long as it answers at the address", async () => {
  const clock = new ManualClock();
  let original = "";
  let instance = "2";
  const checks = new ReachabilityChecks(clock, async () => {
    return { greeting: { ...greeting, instance }, unreachable: "", refused: "", original, isLost: false };
  });
  const why = 'another process of the node "a" answers there';
  assert.deepEqual(await checks.check(greeting), { why, rival: { address: "a:1", isOriginal: false } });
  original = "a:1";
  assert.deepEqual(await checks.check(greeting), { why, rival: { address: "a:1", isOriginal: true } });
  instance = greeting.instance;
  assert.deepEqual(await checks.check(greeting), { why: "", rival: undefined });
});
