import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { catalogueOf } from "../../test/support/catalogue-of.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import type { MetaChange } from "../catalogue/change.ts";
import type { Member } from "../model/member.ts";
import { builtInSettings, type VersionedSettings } from "../model/stream-settings.ts";
import { MetaLeader } from "./meta-leader.ts";

/** The leader of a catalogue with unmarked streams that are all on the same nodes. */
function leaderOf(count: number, nodes: readonly string[], isDeleting = false) {
  const clock = new ManualClock();
  const streams = Array.from({ length: count }, (_, at) => {
    const creation = { name: `s${at}`, startOffset: 0, checkpoint: new Uint8Array(0) };
    return { id: at + 1, createdMicros: 0, creation, nodes, isDeleting, hasInitialFactor: true as const };
  });
  const catalogue = catalogueOf(streams, ["many_streams"]);
  const seen = { visits: 0, polls: 0 };
  const all = catalogue.scan.bind(catalogue);
  catalogue.scan = () => {
    seen.visits += 1;
    return all();
  };
  const apply = (change: MetaChange) => {
    catalogue.add({ index: catalogue.end, micros: 0, change });
    catalogue.commit(catalogue.end + 1);
  };
  const voters = [...nodes];
  const members = () => voters.map((id) => ({ id, role: "voter", state: "alive", region: "" }) as Member);
  const meta = () => ({
    role: { kind: "leader" },
    log: { end: catalogue.end, voters: voters.map((node) => `${node}/disk/0`), votersAreCommitted: true },
  });
  const answers: VersionedSettings[] = [];
  const options = {
    driver: { core: { group: (id: number) => (id === 0 ? meta() : undefined) } } as never,
    clock,
    membership: { members, onChange: () => () => {} },
    settingsOf: async () => answers.shift() ?? Promise.reject(new Error(`poll ${++seen.polls}`)),
  };
  const leader = new MetaLeader(
    {
      ...options,
      streams: {
        catalogue,
        meta: { append: async (change) => apply(change), chooseVoters: () => assert.fail("no node is an observer") },
        delete: async (_name, id = 0) => {
          await Promise.resolve();
          apply({ kind: "deleted", id });
          return id;
        },
      },
    },
    (_what, error) => assert.ifError(error),
  );
  const rounds = async (number: number) => {
    for (let round = 0; round < number; round++) {
      leader.round(members());
      await clock.pass(0);
      await new Promise(setImmediate);
      await clock.pass(500);
    }
  };
  return { leader, catalogue, voters, seen, rounds, apply, answers };
}

describe("the leader of _meta", () => {
  test("spreads the leaders of many streams, then visits none until something changes", async () => {
    const { catalogue, voters, seen, rounds } = leaderOf(12_000, ["a", "b", "c"]);
    await rounds(20);
    assert.deepEqual([...catalogue.placement.loads.values()], Array(3).fill({ replicas: 12_000, leaders: 4_000 }));
    seen.visits = 0;
    await rounds(100);
    assert.deepEqual(seen, { visits: 0, polls: 0 });
    voters.push("d");
    await rounds(22);
    assert.equal(catalogue.placement.loads.get("d")?.replicas, 9_000);
    assert.equal(seen.visits, 2, "one pass serves 18 batches, and another confirms the result");
  });

  test("checks the placements of many streams only now and then while streams are deleted", async () => {
    const { seen, rounds, apply } = leaderOf(20_000, ["a"]);
    await rounds(12);
    seen.visits = 0;
    for (let id = 1; id <= 20; id++) {
      apply({ kind: "deleted", id });
      await rounds(1);
    }
    assert.equal(seen.visits, 1);
  });

  test("visits no other stream when a poll finds the factor that a placement already has", async () => {
    const { seen, rounds, apply, answers } = leaderOf(100, ["a", "b", "c"]);
    await rounds(12);
    seen.visits = 0;
    for (const [replicationFactor, visits] of [
      [3, 0],
      [1, 2],
    ] as const) {
      answers.push({ ...builtInSettings, version: 1, replicationFactor });
      apply({ kind: "factorMarked", id: replicationFactor });
      await rounds(3);
      assert.equal(seen.visits, visits);
    }
  });

  test("leaves new streams at their writer's node until the voters change", async () => {
    const { catalogue, voters, rounds, apply } = leaderOf(0, ["a", "b", "c", "d"]);
    await rounds(1);
    for (let at = 0; at < 10; at++) {
      const creation = { name: `s${at}`, startOffset: 0, checkpoint: new Uint8Array(0) };
      apply({ kind: "created", creation, nodes: ["a", "b", "c"] });
    }
    await rounds(20);
    assert.deepEqual(catalogue.placement.loads.get("a"), { replicas: 10, leaders: 10 });
    voters.push("e");
    await rounds(20);
    assert.equal(catalogue.placement.loads.get("a")?.replicas, 6);
  });

  test("reports the streams as placed only when new voters have their whole share", async () => {
    const { leader, catalogue, voters, rounds } = leaderOf(1_200, ["a"]);
    await rounds(1);
    voters.push("b", "c");
    for (let round = 0; round < 10 && leader.placedEnd === undefined; round++) await rounds(1);
    assert.notEqual(leader.placedEnd, undefined);
    assert.equal(catalogue.placement.loads.get("c")?.replicas, 1_200);
  });

  test("waits for a stream's replication factor before it reports that, but not for ever", async () => {
    const { leader, rounds, apply } = leaderOf(1, ["a"]);
    apply({ kind: "factorMarked", id: 1 });
    await rounds(115);
    assert.equal(leader.placedEnd, undefined);
    await rounds(10);
    assert.notEqual(leader.placedEnd, undefined);
  });

  test("completes deletions one after the other, without waiting for rounds", async () => {
    const { catalogue, rounds } = leaderOf(1_000, ["a"], true);
    await rounds(1);
    assert.equal(catalogue.size, 0);
  });
});
