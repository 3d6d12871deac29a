import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../../test/support/manual-clock.ts";
import { FailedLogins } from "./failed-logins.ts";

test("an accepted credential needs no allowance until it expires, and is then forgotten", async () => {
  const clock = new ManualClock();
  const logins = new FailedLogins(clock, 1);
  const login = (credential: string) => ({ network: "192.0.2.1", credential });
  logins.failed(login("wrong"));
  logins.accepted(login("brief"), clock.nowMicros() + 100_000);
  logins.accepted(login("lasting"), clock.nowMicros() + 900_000);
  await clock.pass(500);
  logins.accepted(login("new"));
  assert.deepEqual([logins.waitMs(login("brief")), logins.waitMs(login("lasting"))], [500, 0]);
});
