import { startCluster } from "../../test/support/cluster.ts";
import { threeNodes } from "../cluster/setups.ts";
import { leaderOf } from "../cluster.ts";
import { compare, type Rounds } from "./compare.ts";
import { startEtcd } from "./etcd.ts";
import { startJetStreamCluster } from "./jetstream.ts";
import type { FoundPrograms } from "./programs.ts";
import type { Measurement } from "./report.ts";
import { clientsOf, rate } from "./subjects.ts";
import { smallStream, tailraceAt } from "./tailrace.ts";

/** The warm-up lasts as long as this many runs. */
const warmUpFactor = 10;

/** Compares three tailrace nodes with three servers of NATS and of etcd, all on this machine. */
export async function compareThreeNodes(
  folder: string,
  programs: FoundPrograms,
  rounds: Rounds,
): Promise<Measurement[]> {
  const { nodes } = await startCluster({ ...threeNodes, folder });
  const leader = await leaderOf(nodes, smallStream);
  const follower = nodes.find((node) => node !== leader) ?? leader;
  const peers = [
    ...(programs.jetStream ? [await startJetStreamCluster(programs.jetStream, folder)] : []),
    ...(programs.etcd ? [await startEtcd(programs.etcd, folder, 3)] : []),
  ];
  const atLeader = await clientsOf([tailraceAt(leader)], (system) => system.smallAppends());
  const atFollower = await clientsOf([tailraceAt(follower)], (system) => system.smallAppends());
  const puts = await clientsOf(peers, (system) => system.smallAppends());
  const leaders = [...atLeader, ...puts].map(rate);
  const measurements = [
    await compare({ work: "append 100 B, three nodes, at the leader", unit: "/s" }, leaders, rounds),
  ];
  // So far, the compilers of three new processes have competed with them for the cores.
  for (const leader of leaders) await leader.run(warmUpFactor * rounds.seconds);
  measurements.push(
    await compare({ work: "append 100 B, three nodes, at the leader, warmed up", unit: "/s" }, leaders, rounds),
    await compare(
      { work: "append 100 B, three nodes, through a follower", unit: "/s" },
      [...atFollower, ...atLeader.map(({ call }) => ({ name: "at the leader", call }))].map(rate),
      rounds,
    ),
  );
  if ((await leaderOf(nodes, smallStream)) !== leader) {
    throw new Error("The stream's leader changed during the run, so the figures are wrong. Run it again.");
  }
  const processes = [...nodes, ...peers.flatMap((cluster) => cluster.processes)];
  for (const process of processes) await process.end("SIGKILL");
  return measurements;
}
