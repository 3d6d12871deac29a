/**
 * Requests of operators and of the catalogue during a run: changes of voters, leadership transfers, and groups that are
 * created and deleted.
 * @module
 */
import { nodeOf, type ReplicaId, replicaId } from "../../raft/types.ts";
import { SimRandom } from "../common/random.ts";
import type { SimNode } from "./node.ts";
import { count, type GroupRecord, sleep, type World } from "./world.ts";

/** Maximum number of groups in a run. */
const groupsMax = 5;

/** Timeout of one attempt to close a group's log to appends, in virtual milliseconds. */
const closeTryMs = 2000;
/** Pause between two such attempts, in virtual milliseconds. */
const closeGapMs = 100;

export class Changes {
  readonly #world: World;
  readonly #nodes: readonly SimNode[];
  #lastGroup = 0;
  #removed = 0;

  constructor(world: World, nodes: readonly SimNode[]) {
    this.#world = world;
    this.#nodes = nodes;
  }

  /** Creates a group, if it can be placed. */
  create(): void {
    const { groups } = this.#world;
    if (groups.size >= groupsMax) return;
    const voters = this.#place();
    if (voters.length === 0) return;
    this.#lastGroup += 1;
    const record: GroupRecord = {
      group: this.#lastGroup,
      voters,
      appendTimeMicros: 1_800_000_000_000_000,
      isDeleting: false,
      isDeleted: false,
    };
    groups.set(record.group, record);
    for (const node of this.#nodes) node.learn(record);
  }

  #place(): ReplicaId[] {
    const { plan, seed } = this.#world;
    const replicas = this.#nodes.flatMap(({ id, diskId }) => (diskId ? [replicaId(id, diskId, 0)] : []));
    if (!plan.placesAtRandom) {
      return this.#nodes.slice(0, plan.voters).every(({ process }) => process) ? replicas.slice(0, plan.voters) : [];
    }
    const random = SimRandom.of(seed, 16, this.#lastGroup);
    const first = random.between(0, replicas.length);
    return [...replicas.slice(first), ...replicas.slice(0, first)].slice(0, random.pick([1, 2, 3, 3, 3, 5, 5]));
  }

  /** Deletes a group. Its log is first closed to appends, however long that takes. Then all nodes remove the log. */
  async remove(random: SimRandom): Promise<void> {
    const { groups } = this.#world;
    const here = [...groups.values()].filter(({ isDeleting }) => !isDeleting);
    // Never delete the last group, so that clients always have a group to use.
    const record = here[random.between(0, here.length - 1)];
    if (!record || here.length < 2) return;
    record.isDeleting = true;
    while (!(await this.#close(record.group))) {
      await sleep(this.#world, closeGapMs);
    }
    record.isDeleted = true;
    count(this.#world, "deleted a group");
    this.#world.trace?.(`--- group ${record.group} is deleted`);
    for (const node of this.#nodes) node.learn(record);
  }

  /** Adds a voter to each group, or removes one. */
  async changeVoters(random: SimRandom): Promise<void> {
    for (const [group, created] of this.#world.groups) {
      const leader = this.leaderOf(group);
      const state = leader?.group(group);
      if (!leader?.process || !state) continue;
      const { voters } = state.log;
      const present = this.#nodes.flatMap(({ process }) => {
        const replica = process?.driver.group(group);
        return replica?.state || replica?.isDormant ? replica.self : [];
      });
      const outside = present.filter((replica) => !voters.includes(replica));
      const add = outside.length > 0 && random.chance(0.6);
      const others = voters.filter((voter) => voter !== state.self);
      const stale = others.filter((voter) => !present.includes(voter));
      // Force a removal only if the voter is certainly lost, because its node now has a different replica. A voter that
      // is merely down may still be needed.
      const lost = stale.find((voter) => present.some((replica) => nodeOf(replica) === nodeOf(voter)));
      const gone = lost ?? stale[0] ?? others[random.between(0, Math.max(others.length - 1, 0))];
      if (!add && (gone === undefined || voters.length < 2)) continue;
      // Prefer a node that was a voter before it got a new disk.
      const isBack = (replica: ReplicaId) => created.voters.some((voter) => nodeOf(voter) === nodeOf(replica));
      const back = outside.filter((replica) => isBack(replica) && !created.voters.includes(replica));
      const added = back[0] ?? outside[random.between(0, outside.length - 1)];
      const requested = add && added ? [...voters, added] : voters.filter((voter) => voter !== gone);
      const hasNewDisk = add && added !== undefined && back.includes(added);
      try {
        await leader.process.driver.group(group)?.change(requested, !add && lost !== undefined);
        count(this.#world, add ? "a voter was added" : "a voter was removed");
        if (hasNewDisk) count(this.#world, "a voter came back with another disk");
        if (!add && gone !== undefined) this.#mayLeave(created, gone);
      } catch (error) {
        const why = error instanceof Error ? error.message : String(error);
        count(this.#world, `change rejected: ${why.replace(/n\d+\/\S+/g, "it").replace(/\d+/g, "#")}`);
      }
    }
  }

  /** The node of a removed voter may remove its log, too. */
  #mayLeave(record: GroupRecord, gone: ReplicaId): void {
    this.#removed += 1;
    const random = SimRandom.of(this.#world.seed, 9, this.#removed);
    if (random.chance(0.5)) this.#nodes.find(({ id }) => id === nodeOf(gone))?.leave(record, random);
  }

  /** Transfers the leadership of each group, either to a random voter or to a voter that the leader chooses. */
  async transfer(random: SimRandom): Promise<void> {
    for (const group of this.#world.groups.keys()) {
      const driver = this.leaderOf(group)?.process?.driver;
      const voters = driver?.core.group(group)?.log.voters ?? [];
      const to = random.chance(0.5) ? voters[random.between(0, voters.length - 1)] : undefined;
      await driver
        ?.group(group)
        ?.transfer(to)
        .catch(() => count(this.#world, "transfer rejected"));
    }
  }

  /** A node that considers itself the leader of a group. */
  leaderOf(group: number): SimNode | undefined {
    return this.#nodes.find((node) => node.group(group)?.role.kind === "leader");
  }

  /** Tries once to close a group. Returns whether it is closed. */
  async #close(group: number): Promise<boolean> {
    const stream = this.leaderOf(group)?.process?.streams.get(group);
    if (!stream) {
      for (const { process } of this.#nodes) process?.run(() => process.driver.group(group)?.seekLeader());
      return false;
    }
    const late = new Promise<boolean>((resolve) => this.#world.timeline.after(closeTryMs, () => resolve(false)));
    // The node may no longer be the leader. In that case, the next attempt asks another node.
    const closed = stream.close().then(
      () => true,
      () => false,
    );
    return await Promise.race([closed, late]);
  }
}
