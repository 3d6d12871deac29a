import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { ReachabilityChecks } from "./reachability.ts";
import type { Handshake, HandshakeResponse } from "./types.ts";

const handshake: Handshake = {
  node: "a",
  disk: "d",
  instance: "1",
  version: "1",
  clusterId: "",
  peerAddress: "a:1",
  apiUrl: "",
  region: "",
  role: "voter",
  nowMicros: 0,
  bootstrapExpect: 0,
  knownPeers: [],
};

test("an address is checked once if it works, again later if it fails, and again for a new process", async () => {
  const clock = new ManualClock();
  const called: string[] = [];
  let answer: (() => HandshakeResponse) | undefined;
  const checks = new ReachabilityChecks(clock, async ({ peerAddress }) => {
    called.push(peerAddress);
    if (!answer) throw new Error("nobody answers");
    return answer();
  });
  const asks = () => Promise.all([checks.check(handshake), checks.check(handshake)]);
  const nobody = { why: "nobody answers", rival: undefined };
  assert.deepEqual(await asks(), [nobody, nobody]);
  assert.deepEqual(called, ["a:1"]);
  await clock.pass(3_000);
  answer = () => ({
    handshake: { ...handshake, node: "b", instance: "2" },
    unreachable: "",
    rejection: "",
    original: "",
    isLost: false,
  });
  const wrong = { why: 'node "b" answers at that address instead of "a"', rival: undefined };
  assert.deepEqual([await checks.check(handshake), await checks.check(handshake)], [wrong, wrong]);
  await clock.pass(3_000);
  const reached = { why: "", rival: undefined };
  answer = () => ({ handshake, unreachable: "", rejection: "", original: "", isLost: false });
  for (let i = 0; i < 3; i++) assert.deepEqual(await checks.check(handshake), reached);
  await clock.pass(300_000);
  assert.deepEqual(await checks.check(handshake), reached);
  assert.equal(called.length, 3);
  answer = undefined;
  assert.deepEqual(await checks.check({ ...handshake, instance: "2" }), nobody);
  assert.equal(called.length, 4);
});

test("another process with the same node id is a rival for as long as it answers at the address", async () => {
  const clock = new ManualClock();
  let original = "";
  let instance = "2";
  const checks = new ReachabilityChecks(clock, async () => {
    return { handshake: { ...handshake, instance }, unreachable: "", rejection: "", original, isLost: false };
  });
  const why = 'another process with the node id "a" answers at that address';
  assert.deepEqual(await checks.check(handshake), { why, rival: { address: "a:1", isOriginal: false } });
  original = "a:1";
  assert.deepEqual(await checks.check(handshake), { why, rival: { address: "a:1", isOriginal: true } });
  instance = handshake.instance;
  assert.deepEqual(await checks.check(handshake), { why: "", rival: undefined });
});
