/** Random histories of a stream, in which it moves and disks are replaced. Then nodes stop, and an operator recovers it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import fc from "../../../test/support/properties.ts";
import { streamEntry } from "../../../test/support/stream-entry.ts";
import type { StreamCopy } from "../../peer/copies.ts";
import { diskOf, nodeOf } from "../../raft/types.ts";
import { GetServersResponseSchema, ServerRole, ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { findLosses } from "../recovery/lost-copies.ts";
import { findingsOf } from "./findings.ts";
import { assemble } from "./overview.ts";

const nodes = ["a", "b", "c", "d", "e"];
const runs = { numRuns: 1000 };

interface World {
  readonly placement: readonly string[];
  /** The current disk of each node. */
  readonly disks: ReadonlyMap<string, string>;
  /** The copies on those disks. */
  readonly copies: readonly StreamCopy[];
  /** All replicas that have had records. */
  readonly holders: readonly string[];
  readonly down: readonly string[];
}

const step = fc.record({
  placement: fc.subarray(nodes, { minLength: 1, maxLength: 3 }),
  wiped: fc.subarray(nodes, { maxLength: 2 }),
});

const worlds = fc
  .tuple(fc.array(step, { minLength: 1, maxLength: 4 }), fc.subarray(nodes, { maxLength: 2 }))
  .map(([steps, down]): World => {
    const disks = new Map(nodes.map((node) => [node, `${node}/ff`]));
    const copies = new Map<string, StreamCopy>();
    const replicaOn = (node: string) => `${disks.get(node)}/0`;
    const store = (node: string, voters: readonly string[], term: number) =>
      copies.set(node, {
        group: 1,
        replica: replicaOn(node),
        voters,
        term,
        endIndex: term + 1,
        endOffset: term,
        isLed: false,
      });
    const holders: string[] = [];
    const firstVoters = steps[0]?.placement.map(replicaOn) ?? [];
    for (const [at, { placement, wiped }] of steps.entries()) {
      // The nodes that the stream leaves keep their outdated copies.
      for (const node of placement) store(node, placement.map(replicaOn), at + 1);
      holders.push(...placement.map(replicaOn));
      for (const node of wiped) {
        disks.set(node, `${node}/0${at}`);
        if (placement.includes(node)) store(node, firstVoters, 0);
        else copies.delete(node);
      }
    }
    return { placement: steps.at(-1)?.placement ?? [], disks, copies: [...copies.values()], holders, down };
  });

test("following the status discards no running copy, and no better copy on a node that it didn't name", async () => {
  let recoveries = 0;
  await fc.assert(
    fc.property(worlds, (world) => {
      const named = advisedNodes(world);
      const running = named.filter((node) => !world.down.includes(node));
      if (world.placement.some((node) => world.down.includes(node))) assert.deepEqual(running, []);
      if (named.length > 0 && recoversSafely(world, named)) recoveries += 1;
    }),
    runs,
  );
  assert.ok(recoveries > 50, `only ${recoveries} histories led to a recovery`);
});

test("a recovery keeps the best copy that is left, whichever nodes the operator names", async () => {
  await fc.assert(
    fc.property(worlds, fc.subarray(nodes, { minLength: 1 }), (world, named) => void recoversSafely(world, named)),
    runs,
  );
});

/** The nodes in the status's `cluster recover` command. */
function advisedNodes({ placement, disks, copies, down }: World): string[] {
  const isUp = (node: string) => !down.includes(node);
  const isReplaced = (voter: string) => isUp(nodeOf(voter)) && disks.get(nodeOf(voter)) !== diskOf(voter);
  const responses = nodes.filter(isUp).map((self) => {
    const leaderlessStreams = copies
      .filter(({ replica }) => nodeOf(replica) === self)
      .map(({ voters, term }) => ({
        name: "s",
        voters: voters.map(nodeOf),
        replacedVoters: voters.filter(isReplaced).map(nodeOf),
        placement: [...placement],
        lastTerm: BigInt(term),
      }));
    const servers = nodes.map((id) => ({
      id,
      isSelf: id === self,
      role: ServerRole.VOTER,
      state: isUp(id) ? ServerState.ALIVE : ServerState.DEAD,
    }));
    return create(GetServersResponseSchema, { cluster: { leader: self, voters: nodes, leaderlessStreams }, servers });
  });
  return findingsOf(assemble(responses, []), 0).flatMap(
    ({ todo }) => /cluster recover ([^"]+)/.exec(todo)?.[1]?.split(" ") ?? [],
  );
}

/** Returns whether a copy is chosen. Fails if it is the wrong one. */
function recoversSafely({ placement, disks, copies, holders, down }: World, named: readonly string[]): boolean {
  const on = (node: string) => copies.filter(({ replica }) => nodeOf(replica) === node);
  const running = [...disks].filter(([node]) => !down.includes(node));
  const answers = new Map(running.map(([node, disk]) => [node, { disk, copies: on(node) }]));
  const [loss] = findLosses({
    streams: [streamEntry(1, "s", holders.slice(0, 1), placement)],
    answers,
    unnamed: down.filter((node) => !named.includes(node)),
    history: { voters: holders, holders: () => holders },
    isGivenUp: (replica) => named.includes(nodeOf(replica)),
  }).lost;
  if (loss?.best === undefined || loss.missing.length > 0) return false;
  const kept = nodes.filter((node) => answers.has(node) || !named.includes(node)).flatMap(on);
  assert.equal(loss.best.endOffset, Math.max(...kept.map(({ endOffset }) => endOffset)));
  const unnamed = holders.map(nodeOf).filter((node) => !named.includes(node));
  if (loss.best.endOffset === 0) assert.deepEqual(unnamed, [], "the records may be on their earlier disks");
  return true;
}
