import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { presets } from "../gossip/settings.ts";
import type { Message } from "../gossip/types.ts";
import { GossipDriver } from "./gossip-driver.ts";

test("reports when the suspicion of a member begins and ends", async () => {
  const clock = new ManualClock();
  const drivers = new Map<string, GossipDriver>();
  const reported: string[] = [];
  let isCut = false;
  const suspects = () => [...(drivers.get("a")?.state.view.suspects ?? [])].join();
  for (const id of ["a", "b"]) {
    const driver = new GossipDriver({
      id,
      peerAddress: id,
      cluster: "c",
      settings: presets.lan,
      clock,
      random: () => 0.5,
      tags: { apiAddress: id, region: "", role: "voter", version: "0" },
      send: (to: string, message: Message) => {
        if (!isCut) setImmediate(() => drivers.get(to)?.receive(message));
      },
      suspicionChanged: () => {
        if (id === "a") reported.push(suspects());
      },
      changed() {},
      conflict() {},
      limitReached() {},
    });
    drivers.set(id, driver);
  }
  drivers.get("a")?.seeds(["b"]);
  await clock.pass(3_000);
  isCut = true;
  await clock.pass(2_500);
  isCut = false;
  await clock.pass(3_000);
  for (const driver of drivers.values()) driver.stop();
  assert.deepEqual(reported.slice(0, 2), ["b", ""]);
});
