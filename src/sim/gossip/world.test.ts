import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { gossipSettings } from "../../gossip/settings.ts";
import { SimRandom } from "../common/random.ts";
import { Timeline } from "../common/timeline.ts";
import type { Process } from "./net.ts";
import { GossipWorld } from "./world.ts";

const delayMaxMs = 100;

describe("the process that should hold a contested node id", () => {
  test("is the current holder, if both started within the delay of a message", () => {
    const { world, older, younger } = twins({ apartMs: delayMaxMs - 1 });
    assert.equal(world.holders().get("n1"), older);
    displace(older, younger);
    assert.equal(world.holders().get("n1"), younger);
  });

  test("is otherwise the older process", () => {
    const { world, older, younger } = twins({ apartMs: delayMaxMs + 1 });
    displace(older, younger);
    assert.equal(world.holders().get("n1"), older);
  });
});

describe("a healthy member in a healthy network", () => {
  test("is not declared dead by any process that holds its own name", () => {
    const { world, older } = healthyCluster();
    assert.throws(() => hearDeath(world, older), /n1 declares n2 dead, although/);
  });

  test("may be declared dead by a displaced process, which gets no rumors", () => {
    const { world, older, younger } = healthyCluster();
    displace(younger, older);
    hearDeath(world, younger);
    assert.equal(younger.reported.has("n2"), false);
  });
});

function newWorld(): GossipWorld {
  return new GossipWorld({
    timeline: new Timeline(),
    random: SimRandom.of(1),
    settings: gossipSettings("lan"),
    conditions: { loss: 0, doubled: 0, delayMinMs: 0.2, delayMaxMs },
  });
}

function twins({ apartMs }: { apartMs: number }): { world: GossipWorld; older: Process; younger: Process } {
  const world = newWorld();
  const older = world.start("n1");
  world.net.run(apartMs);
  return { world, older, younger: world.start("n1") };
}

/** Two processes of n1 and one of n2, long after they started. */
function healthyCluster(): { world: GossipWorld; older: Process; younger: Process } {
  const { world, older, younger } = twins({ apartMs: 1_000 });
  world.start("n2");
  world.net.run(100_000);
  assert.equal(world.disagreement(), undefined);
  return { world, older, younger };
}

function displace(process: Process, by: Process): void {
  const rival = { info: by.gossip.self, incarnation: by.gossip.incarnation };
  process.gossip.standing = { kind: "displaced", rival, retryAtMs: Number.POSITIVE_INFINITY };
}

/** Delivers a rumor that n2 is dead to a process. */
function hearDeath(world: GossipWorld, process: Process): void {
  const member = process.gossip.view.members.get("n2");
  assert.ok(member);
  const { info, incarnation } = member;
  const sender = { cluster: "sim", id: "n3", instance: "i", incarnation: 0, address: "a9:1" };
  const rumor = { kind: "dead", id: "n2", instance: info.instance, incarnation, by: "n3" } as const;
  const message = { kind: "gossip", sender, rumors: [rumor] } as const;
  world.net.input(process, { kind: "message", nowMs: world.nowMs, message });
}
