import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { Contacts } from "./contacts.ts";

test("a broken link is known at the first question, however long ago it broke", async () => {
  for (const seconds of [12, 200]) {
    const clock = new ManualClock();
    const nodes = ["reached", "cut", "healed"];
    const healedAtMs = clock.monotonicMs() + (seconds - 2) * 1_000;
    const ping = async (node: string) => node === "reached" || (node === "healed" && clock.monotonicMs() >= healedAtMs);
    const contacts = new Contacts({ clock, ping, alive: () => nodes, regained() {} });
    for (let second = 0; second < seconds; second++) await clock.pass(1_000);
    assert.deepEqual(
      [...nodes, "down"].filter((node) => contacts.isSilent(node)),
      ["cut", "down"],
    );
  }
});
