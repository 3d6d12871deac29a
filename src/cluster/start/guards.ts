/**
 * Connects the guards against old disks to the other nodes.
 * @module
 */
import { sleep } from "../../base/sleep.ts";
import { askCopies, type GroupRange, type StreamCopy } from "../../peer/copies.ts";
import { MemberNetwork } from "../../peer/member-network.ts";
import { type NodeId, replicaId } from "../../raft/types.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { CatalogueGuard } from "../guards/catalogue-guard.ts";
import { StreamGuard } from "../guards/stream-guard.ts";
import type { Joined } from "./join.ts";

const catalogueCheckMs = 20;

/** Undefined unless the node has restarted as the only voter of its cluster. */
export function catalogueGuardOf(joined: Joined, driver: RaftDriver): CatalogueGuard | undefined {
  const { options, node, clusterId, membership, transports, soleRange } = joined;
  // rule sole-voter-asks-peers: its folder may be a snapshot from before the cluster grew
  if (soleRange === undefined) return undefined;
  const net = new MemberNetwork(transports);
  const guard = new CatalogueGuard({
    node,
    range: soleRange,
    clock: options.host.clock,
    isSoleVoter: () => isSoleVoter(driver),
    hasProbedAll: () => membership.hasProbedAll && !membership.awaitsSilentPeer,
    peers: () => membership.otherNodes(),
    async votersAt(peer) {
      const address = membership.peerAddressOf(peer);
      if (address === undefined) throw new Error(`The address of node ${peer} is unknown`);
      return (await net.join(address, clusterId, node)).voters;
    },
    async hasCommitted(peer, index) {
      const { batches, baseIndex } = await driver.options.net.range(peer, metaGroup, index, 1);
      return batches.length > 0 || baseIndex >= index;
    },
    outdated(accordingTo) {
      driver.stop();
      void membership.endAsOutdated(accordingTo);
    },
  });
  options.disposal.defer("peers", () => guard.stop());
  return guard;
}

/** Undefined for the only voter of a cluster, whose catalogue is current once its own guard has passed it. */
export function streamGuardOf(joined: Joined, driver: RaftDriver): StreamGuard | undefined {
  const { options, current, node } = joined;
  if (isSoleVoter(driver)) return undefined;
  return new StreamGuard({
    node,
    clock: options.host.clock,
    caughtUp: catalogueCaughtUp(joined, driver),
    entry: (group) => current.routing?.streams.catalogue.stream(group),
    askCopies: (groups) => copiesOfOthers(joined, groups),
    outdated: (group) =>
      options.logger.warn(
        { streamId: group },
        `The log of ${current.describeStream(group)} dates from when this node was its only voter, as in a disk snapshot: following its current voters`,
      ),
  });
}

/** Also resolves when the node stops. */
async function catalogueCaughtUp({ options, current }: Joined, driver: RaftDriver): Promise<void> {
  while (!driver.isStopped) {
    const streams = current.routing?.streams;
    const meta = driver.core.group(metaGroup);
    if (streams && meta?.commitIsCurrent && streams.catalogue.end >= meta.log.commit) return;
    await sleep(options.host.clock, catalogueCheckMs);
  }
}

function isSoleVoter(driver: RaftDriver): boolean {
  const { folder, node, disk } = driver.options;
  const [replica, log] = [driver.group(metaGroup), folder.log(metaGroup)];
  if (replica || !log) return replica?.isSoleVoter === true;
  const self = replicaId(node, disk, log.generation);
  return driver.votersOf(log, self).every((voter) => voter === self);
}

async function copiesOfOthers(
  { current, clusterId, membership, others }: Joined,
  groups: GroupRange,
): Promise<Map<NodeId, readonly StreamCopy[]>> {
  const catalogue = current.routing?.streams.catalogue;
  const members = membership.members().map(({ id }) => id);
  const peers = membership.otherNodes();
  // A node lists only the copies with a voter on one of these nodes, and that voter may be down.
  const named = [...(catalogue?.placement.loads.keys() ?? []), ...(catalogue?.facts.chosen.removed ?? [])];
  const voters = [...new Set([...members, ...peers, ...named])];
  const answers = new Map<NodeId, readonly StreamCopy[]>();
  const ask = async (peer: NodeId) => {
    const answer = await others.ask(peer, (transport) => askCopies(transport, clusterId, peer, voters, { groups }));
    if (answer) answers.set(peer, answer.copies);
  };
  await Promise.allSettled(peers.map(ask));
  return answers;
}
