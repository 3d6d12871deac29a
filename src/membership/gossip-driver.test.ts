import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { presets } from "../gossip/settings.ts";
import type { Message } from "../gossip/types.ts";
import { GossipDriver } from "./gossip-driver.ts";

test("tells when a member is suspected, and when it is no longer", async () => {
  const clock = new ManualClock();
  const drivers = new Map<string, GossipDriver>();
  const told: string[] = [];
  let isCut = false;
  const suspects = () => [...(drivers.get("a")?.state.view.suspects ?? [])].join();
  for (const id of ["a", "b"]) {
    const driver = new GossipDriver({
      ...{ id, peerAddress: id, cluster: "c", settings: presets.lan, clock, random: () => 0.5 },
      tags: { apiAddress: id, region: "", role: "voter", version: "0" },
      send: (to: string, message: Message) => {
        if (!isCut) setImmediate(() => drivers.get(to)?.receive(message));
      },
      doubted: () => {
        if (id === "a") told.push(suspects());
      },
      ...{ changed() {}, conflict() {}, refused() {} },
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
  assert.deepEqual(told.slice(0, 2), ["b", ""]);
});
