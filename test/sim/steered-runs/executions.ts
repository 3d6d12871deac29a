/**
 * Executions that are too rare in random runs. Each concerns one rule: the mutant of that rule must fail in it
 * (`cluster-rules.test.ts`), and the unchanged source must pass (`steered-runs.test.ts`).
 * @module
 */
import { upstreamOf } from "../../../src/raft/group.ts";
import type { Stage } from "../../../src/sim/cluster/run.ts";
import { SimRandom } from "../../../src/sim/common/random.ts";
import { Director } from "./director.ts";

/** A voter's disk is replaced while another voter is behind. The two must not form a majority without the leader. */
export async function wipedVoter(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  director.partition([c], [a, b]);
  await director.committed(a, 5);
  director.partition([a], [b]);
  b.wipe();
  b.start();
  await director.until(() => director.core(b) !== undefined);
  director.heal([b], [c]);
  await director.sleep(1000);
}

/** A removed voter stays in touch with one of the remaining voters. The two must not form a majority. */
export async function removedVoter(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c, d] = await director.leader();
  if (!b || !c || !d) throw new Error("this run needs four nodes");
  await director.committed(a, 2);
  director.change(a, [a, b, c]);
  await director.until(() => [a, b, c, d].every((node) => director.core(node)?.log.committedVoters.length === 3));
  director.partition([a, b], [c, d]);
  await director.sleep(1200);
}

/** The sole voter adds a replica as a voter while that replica's node, unaware of the change, removes it. */
export async function leavingReplica(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b] = await director.leader();
  const record = stage.world.groups.get(1);
  if (!b || !record) throw new Error("this run needs two nodes and a group");
  director.ask(a, { kind: "leaderNeeded" });
  await director.until(() => director.core(b)?.log.commit === 2);
  const replica = director.replicaOn(b);
  b.leave(record, SimRandom.of(stage.world.seed, 11));
  await director.until(() => {
    const core = director.core(b);
    const upstream = core && upstreamOf(core);
    return upstream?.isLeaving === true && upstream.isAccepted;
  });
  director.network.cut(a.id, b.id);
  director.change(a, [a, b]);
  await director.until(() => director.core(b)?.self !== replica, 500);
  director.heal([a], [b]);
  await director.sleep(500);
}

/** A leader that is cut off from the old voters adds two new ones. The three of them must not form a majority. */
export async function twoChanges(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  const [d, e] = stage.nodes.slice(3);
  if (!d || !e) throw new Error("this run needs five nodes");
  await director.until(() => director.core(a)?.pendingFetches.size === 4);
  director.partition([a, d, e], [b, c]);
  director.change(a, [a, b, c, d]);
  await director.until(() => director.core(a)?.log.voters.length === 4, 50);
  director.change(a, [a, b, c, d, e]);
  await director.sleep(1200);
}

/**
 * The leader of four voters adds a fifth, and only the fifth learns of the change. The next leader, before it has
 * committed a batch of its own term, removes the old leader. The set of three and the set of five then have disjoint
 * majorities (Ongaro's correction, 2015).
 */
export async function changeBeforeCommit(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const { nodes } = stage;
  const four = nodes.slice(0, 4);
  const e = nodes[4];
  const [a, ...others] = await director.leader(four);
  if (!e) throw new Error("this run needs five nodes");
  director.ask(a, { kind: "leaderNeeded" });
  await director.until(() => nodes.every((node) => director.core(node)?.log.commit === 2));
  director.partition([a, e], others);
  director.change(a, [...four, e]);
  await director.until(() => director.core(e)?.log.voters.length === 5, 200);
  const [b, c, d] = await director.leader(others);
  if (!c || !d) throw new Error("this run needs five nodes");
  await director.until(() => director.core(b)?.pendingFetches.size === 2);
  director.partition([d], [b, c]);
  director.change(b, others);
  await director.committed(b, 2);
  director.heal([d], [a, e]);
  await director.sleep(1500);
}

/**
 * A batch of an old term is on a majority, but no batch of the current term is. A replica whose last batch is from a
 * term in between can still win (Raft paper, figure 8).
 */
export async function olderTerms(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  await director.committed(a, 2);
  director.partition([a], [b, c]);
  await director.until(() => (director.core(a)?.log.durable ?? 0) > (director.core(a)?.log.commit ?? 0));
  a.kill();
  const [second, third] = await director.leader([b, c]);
  if (!third) throw new Error("this run needs three nodes");
  director.partition([second], [third]);
  director.ask(second, { kind: "leaderNeeded" });
  await director.until(() => director.core(second)?.log.last.term === director.core(second)?.term);
  await director.until(() => director.core(second)?.log.durable === director.core(second)?.log.end);
  second.kill();
  director.heal([a], [b, c]);
  director.heal([second], [third]);
  const old = director.core(third)?.log.end ?? 0;
  a.start();
  await director.until(() => director.core(a)?.role.kind === "leader");
  await director.until(() => (director.core(a)?.log.commit ?? 0) > old);
  a.kill();
  second.start();
  await director.sleep(600);
  a.start();
}

/**
 * A node has no space for one group's batch, but still leads another group. The node's heartbeats must not prevent an
 * election in the first group.
 */
export async function leaderWithFullDisk(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a] = await three(director);
  await director.committed(a, 2);
  director.ask(a, { kind: "cannotWrite" });
  await director.sleep(300);
}

/**
 * Two candidates campaign in one term after leadership transfers, and the third voter loses power before its vote is
 * durable.
 */
export async function twoCandidates(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const { network } = director;
  const [a, b, c] = await three(director);
  await director.committed(a, 2);
  network.holdCalls(b.id, c.id);
  network.holdCalls(c.id, b.id);
  network.holdCalls(c.id, a.id);
  network.holdCalls(a.id, c.id);
  director.transfer(a, c);
  await director.until(() => {
    const { role } = director.core(a) ?? {};
    return role?.kind === "leader" && role.transfer?.isRequested === true;
  });
  await director.until(() => {
    const { role } = director.core(a) ?? {};
    return role?.kind === "leader" && role.transfer === undefined;
  });
  a.disk.slowness = 30;
  director.transfer(a, b);
  network.releaseCalls(a.id, c.id);
  await director.until(() => director.core(b)?.role.kind === "leader");
  a.powerCut();
  a.disk.slowness = 1;
  a.start();
  await director.until(() => director.core(a) !== undefined);
  network.releaseCalls(c.id, a.id);
  await director.sleep(300);
}

/** A sole voter starts a new term, and loses power before the term is durable. It may use the same term again. */
export async function unsavedTerm(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a] = await director.leader();
  await director.committed(a, 2);
  const term = director.core(a)?.term ?? 0;
  a.disk.slowness = 1000;
  director.ask(a, { kind: "cannotWrite" });
  await director.until(() => (director.core(a)?.term ?? 0) > term);
  a.powerCut();
  a.disk.slowness = 1;
  a.start();
  await director.until(() => director.core(a) !== undefined);
}

/**
 * A follower acknowledges batches that the leader has not synced yet, loses power, and is still starting when the
 * leader commits them.
 */
export async function startingVoter(stage: Stage): Promise<void> {
  const { leader, follower } = await acknowledgedAndStarting(stage);
  const director = new Director(stage);
  const end = director.core(leader)?.log.end ?? 0;
  await director.until(() => (director.core(leader)?.log.commit ?? 0) >= end);
  follower.disk.slowness = 1;
}

/**
 * Sets up a cluster of three in which a restarting follower is the only replica to have acknowledged batches that the
 * leader has yet to sync.
 * @param end Ends the follower's last process.
 */
export async function acknowledgedAndStarting(
  stage: Stage,
  end = (follower: Node) => follower.powerCut(),
): Promise<{ leader: Node; follower: Node }> {
  const director = new Director(stage);
  const [leader, follower, other] = await three(director);
  await director.committed(leader, 2);
  director.partition([other], [leader, follower]);
  leader.disk.slowness = 100;
  const held = () => {
    const { role, log } = director.core(leader) ?? {};
    const progress = role?.kind === "leader" ? role.progress.get(director.replicaOn(follower)) : undefined;
    return (progress?.durable ?? 0) > (log?.durable ?? 0);
  };
  if (!(await director.until(held))) throw new Error("the follower never got ahead of the leader's disk");
  end(follower);
  follower.disk.slowness = 100;
  follower.start();
  leader.disk.slowness = 1;
  return { leader, follower };
}

/**
 * The leader transfers leadership, but its successor's vote requests and announcements don't reach it. The old leader
 * can learn of the new term only through sessions.
 */
export async function staleLeader(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const { network } = director;
  const [a, b, c] = await three(director);
  await director.committed(a, 3);
  for (const node of [b, c]) network.holdCalls(node.id, a.id);
  director.transfer(a, b);
  await readBoth(director, [a, b]);
}

/** Like `staleLeader`, but the sessions break at that moment, and their fetches must end with them. */
export async function brokenSessions(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const { network } = director;
  const [a, b, c] = await three(director);
  await director.committed(a, 3);
  for (const node of [b, c]) network.holdCalls(node.id, a.id);
  director.transfer(a, b);
  for (const node of [b, c]) network.breakSessionOf(node.id, a.id);
  await readBoth(director, [a, b]);
}

/** The leader is cut off, and does not know it yet. */
export async function cutOffLeader(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  await director.committed(a, 3);
  director.partition([a], [b, c]);
  const [next] = await director.leader([b, c]);
  await readBoth(director, [a, next]);
}

/** All nodes stall for longer than an election timeout, as on an overloaded machine. */
export async function stalledMachine(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a] = await three(director);
  await director.committed(a, 3);
  const term = director.core(a)?.term;
  for (const { clock } of stage.nodes) clock?.pause();
  await director.sleep(600);
  for (const { clock } of stage.nodes) clock?.resume();
  await director.sleep(600);
  if (director.core(a)?.term !== term) throw new Error("a stall caused an election");
}

/** The leader is cut off, does not know it yet, and would reject a conditional append with a stale next offset. */
export async function rejectedByOldLeader(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  await director.append([a], 2);
  director.partition([a], [b, c]);
  const [next] = await director.leader([b, c]);
  await director.append([next], 2);
  await director.appendAt(a, 0);
}

/** A new leader has the batches that the old one acknowledged, but doesn't know yet that they are committed. */
export async function newLeader(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  await director.committed(a, 2);
  c.disk.slowness = 100;
  await director.committed(a, 3);
  const commit = director.core(a)?.log.commit ?? 0;
  await director.until(() => (director.core(a)?.log.commit ?? 0) > commit);
  a.kill();
  const [next] = await director.leader([b, c]);
  await director.clientsOf([next], 8, 100);
  c.disk.slowness = 1;
  a.start();
}

/** A leader loses unsynced batches that its followers have, and restarts before they have elected another leader. */
export async function restartedLeader(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const { network } = director;
  const [a, b, c] = await three(director);
  await director.committed(a, 2);
  for (const [from, to] of [
    [b, c],
    [c, b],
    [b, a],
    [c, a],
  ] as const)
    network.holdCalls(from.id, to.id);
  a.disk.slowness = 100;
  await director.until(() => {
    const sent = director.core(b)?.log.end ?? 0;
    return sent > (director.core(a)?.log.durable ?? 0);
  });
  a.powerCut();
  a.disk.slowness = 1;
  a.start();
  await director.sleep(400);
}

/**
 * A producer's batch reaches one follower, which becomes the leader and gets the retry. That copy of the batch is not
 * committed, and is lost when the new leader dies.
 */
export async function uncommittedDuplicate(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  await director.append([a], 2);
  director.partition([c], [a, b]);
  a.disk.slowness = 200;
  const end = director.core(b)?.log.end ?? 0;
  const produced = director.produce([a, b], 6000);
  await director.until(() => (director.core(b)?.log.end ?? 0) > end);
  a.powerCut();
  // Wait until the client's request times out.
  await director.sleep(3000);
  director.heal([b], [c]);
  await director.until(() => director.core(b)?.role.kind === "leader");
  c.disk.slowness = 1000;
  await Promise.race([produced, director.sleep(700)]);
  b.kill();
  c.powerCut();
  for (const node of [a, c]) node.disk.slowness = 1;
  director.heal([a], [c]);
  a.start();
  c.start();
  await director.append([a, c], 2);
  b.start();
  await produced;
}

/** A leader that is cut off starts new segments, and is asked to trim all but the last segment. */
export async function uncommittedBase(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  await director.append([a], 3);
  director.partition([a], [b, c]);
  const appended = Array.from({ length: 20 }, () => director.append([a], 1, 100));
  await director.sleep(150);
  await director.trim(a);
  await Promise.all(appended);
}

/**
 * A follower returns with a batch from a term that is not in the leader's log. The leader's term at that index is not
 * in the follower's log either.
 */
export async function lackingTerm(stage: Stage): Promise<void> {
  const director = new Director(stage);
  const [a, b, c] = await three(director);
  await director.append([a], 2);
  await director.until(() =>
    stage.nodes.every((node) => director.core(node)?.log.commit === director.core(a)?.log.end),
  );
  a.kill();
  const x = await electAndKillBeforeReplication(director, [b, c]);
  a.start();
  const others = stage.nodes.filter((node) => node !== x);
  await director.until(() => others.every((node) => director.core(node) !== undefined));
  const y = await electAndKillBeforeReplication(director, others);
  x.start();
  await director.append(
    stage.nodes.filter((node) => node !== y),
    2,
  );
  y.start();
  await director.sleep(300);
}

/** One of two nodes is elected, writes the first batch of its term without replicating it, and dies. */
async function electAndKillBeforeReplication(director: Director, two: readonly Node[]): Promise<Node> {
  const [leader, ...others] = await director.leader(two);
  director.partition([leader], others);
  director.ask(leader, { kind: "leaderNeeded" });
  await director.until(() => {
    const core = director.core(leader);
    return core !== undefined && core.log.last.term === core.term && core.log.durable === core.log.end;
  });
  leader.kill();
  director.heal([leader], others);
  return leader;
}

async function readBoth(director: Director, nodes: readonly Parameters<Director["core"]>[0][]): Promise<void> {
  await Promise.all(nodes.map((node) => director.clientsOf([node], 6, 300)));
}

async function three(director: Director): Promise<[Node, Node, Node]> {
  const [a, b, c] = await director.leader();
  if (!b || !c) throw new Error("this run needs three nodes");
  return [a, b, c];
}

type Node = Parameters<Director["core"]>[0];
