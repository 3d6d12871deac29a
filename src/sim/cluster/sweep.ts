/**
 * Connects the real sweep to a simulated cluster, which has neither a catalogue nor gossip.
 * - Every node holds every group, and is a member of its placement while it has a vote.
 * - A node counts as live while its process runs, even if it is cut off.
 * @module
 */

import { DormantSweep, type SweptStream } from "../../placement/sweep.ts";
import { type NodeId, nodeOf } from "../../raft/types.ts";
import { reportEnds } from "../../replica/log-ends.ts";
import type { Peer } from "./network.ts";
import type { DormancyPlan } from "./plan.ts";
import type { Process } from "./process.ts";
import { count, type World } from "./world.ts";

/** Pause between two attempts of a wake, and their number. */
const wakeGapMs = 200;
const wakeTriesMax = 25;
/** Few, so that a comparison has several pages. */
const endsPerPage = 2;

export function sweepOf(world: World, process: Process, { sweepIntervalMs }: DormancyPlan): DormantSweep {
  const { groups, network } = world;
  const { driver, node: self } = process;
  const others = () => [...network.peers.values()].filter(({ node, isAlive }) => node !== self && isAlive);
  const reached = (node: NodeId) =>
    network.isCut(self, node) || network.isCut(node, self) ? undefined : others().find((peer) => peer.node === node);
  const entry = (id: number): SweptStream | undefined => {
    const record = groups.get(id);
    if (!record || record.isDeleted) return undefined;
    return { id, nodes: placementOf(world, id), isDeleting: record.isDeleting };
  };
  return new DormantSweep({
    driver,
    intervalMs: sweepIntervalMs,
    isObserver: true,
    streams: {
      isCurrent: () => true,
      voters: () => [driver.options.node],
      all: () => [...groups.keys()].flatMap((id) => entry(id) ?? []),
      entry,
      isDeleted: (id) => groups.get(id)?.isDeleted === true,
    },
    peers: () => others().map(({ node }) => ({ id: node, isObserver: true })),
    async askEnds(node, request) {
      await driver.sleep(world.plan.network.delayMaxMs);
      const peer = reached(node);
      if (!peer) throw new Error(`${node} doesn't answer`);
      const page = reportEnds(peer.driver, request, endsPerPage);
      await driver.sleep(world.plan.network.delayMaxMs);
      return page;
    },
    async wake(group) {
      // Like a forwarded request, this asks one node after the other.
      for (let tries = 0; tries < wakeTriesMax; tries++) {
        const peers: Peer[] = [process, ...others().flatMap(({ node }) => reached(node) ?? [])];
        if (peers.some((peer) => peer.driver.group(group)?.leadingTerm !== undefined)) {
          return count(world, "the queue woke a group");
        }
        const peer = peers[tries % peers.length];
        peer?.run(() => peer.driver.group(group)?.seekLeader());
        await driver.sleep(wakeGapMs);
      }
      throw new Error(`group ${group} has no leader`);
    },
  });
}

/** The nodes of the voters in the most up-to-date log. */
function placementOf({ network }: World, group: number): NodeId[] {
  const replicas = [...network.peers.values()].flatMap(({ driver }) => driver.group(group) ?? []);
  const [newest] = replicas.sort((a, b) => b.last.term - a.last.term || b.last.end - a.last.end);
  return [...new Set(newest?.voters.map(nodeOf))];
}
