/**
 * Directs a cluster run step by step: waits for a condition, then injects an event.
 * @module
 */

import type { Group } from "../../../src/raft/group.ts";
import type { GroupInput } from "../../../src/raft/inputs.ts";
import { type ReplicaId, replicaId } from "../../../src/raft/types.ts";
import { SimClient } from "../../../src/sim/cluster/clients.ts";
import type { SimNode } from "../../../src/sim/cluster/node.ts";
import type { Stage } from "../../../src/sim/cluster/run.ts";

/** Directed runs use the first group. */
const group = 1;

/** Interval at which conditions are polled. It is shorter than the delay of the fastest message. */
const pollIntervalMs = 0.05;

export class Director {
  readonly #stage: Stage;
  #clients = 100;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  get network(): Stage["world"]["network"] {
    return this.#stage.world.network;
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.#stage.world.timeline.after(ms, resolve);
    });
  }

  /** Waits for a condition. Returns whether it was met in time. Some conditions can be met only in a mutant. */
  async until(holds: () => boolean, withinMs = 2000): Promise<boolean> {
    const { timeline } = this.#stage.world;
    const untilMs = timeline.nowMs + withinMs;
    while (!holds() && timeline.nowMs < untilMs) await this.sleep(pollIntervalMs);
    return holds();
  }

  /** The group's Raft state on a node. Undefined if no process runs there. */
  core(node: SimNode): Group | undefined {
    return node.process?.driver.core.group(group);
  }

  /** Waits for a leader among these nodes. Returns it first, followed by the others. */
  async leader(among: readonly SimNode[] = this.#stage.nodes, withinMs = 4000): Promise<[SimNode, ...SimNode[]]> {
    const leads = (node: SimNode) => this.core(node)?.role.kind === "leader";
    await this.until(() => among.some(leads), withinMs);
    const leader = among.find(leads);
    if (!leader) throw new Error("no leader was elected, so the execution can't continue");
    return [leader, ...among.filter((node) => node !== leader)];
  }

  /** Waits until a leader has committed this many batches. */
  async committed(node: SimNode, count: number): Promise<void> {
    const end = (this.core(node)?.log.commit ?? 0) + count;
    await this.until(() => (this.core(node)?.log.commit ?? 0) >= end);
  }

  /** Cuts all links between two sides, both ways. */
  partition(some: readonly SimNode[], others: readonly SimNode[]): void {
    for (const one of some) {
      for (const other of others) {
        this.network.cut(one.id, other.id);
        this.network.cut(other.id, one.id);
      }
    }
  }

  /** Restores the links between two sides. */
  heal(some: readonly SimNode[], others: readonly SimNode[]): void {
    for (const one of some) {
      for (const other of others) {
        this.network.heal(one.id, other.id);
        this.network.heal(other.id, one.id);
      }
    }
  }

  /** Passes an input to the group, as an operator or the node itself would. */
  ask(node: SimNode, input: GroupInput): void {
    node.process?.driver.submit({ kind: "group", group, input });
  }

  /** Asks a leader to change the voters. */
  change(node: SimNode, voters: readonly SimNode[]): void {
    this.ask(node, { kind: "change", voters: voters.map((one) => this.replicaOn(one)), force: false });
  }

  /** Asks a leader to transfer leadership. */
  transfer(node: SimNode, to: SimNode): void {
    this.ask(node, { kind: "transfer", to: this.replicaOn(to) });
  }

  /** The replica that is on a node now. */
  replicaOn(node: SimNode): ReplicaId {
    return this.core(node)?.self ?? replicaId(node.id, "00", 0);
  }

  /** Runs a random workload for a while, with clients that know only these nodes. */
  async clientsOf(nodes: readonly SimNode[], count: number, forMs: number): Promise<void> {
    const { timeline } = this.#stage.world;
    const untilMs = timeline.nowMs + forMs;
    await Promise.all(Array.from({ length: count }, () => this.#client(nodes).run(() => timeline.nowMs >= untilMs)));
  }

  /** Appends batches through these nodes, one at a time, until all are acknowledged or the time is up. */
  async append(nodes: readonly SimNode[], count: number, withinMs = 2000): Promise<void> {
    const { timeline } = this.#stage.world;
    const untilMs = timeline.nowMs + withinMs;
    const client = this.#client(nodes);
    for (let i = 0; i < count; i++) await client.appendUntil(group, () => timeline.nowMs >= untilMs);
  }

  /** Retries a producer's next batch until its outcome is known or the time is up. */
  async produce(nodes: readonly SimNode[], withinMs: number): Promise<void> {
    const { timeline } = this.#stage.world;
    const untilMs = timeline.nowMs + withinMs;
    await this.#client(nodes).produce(group, () => timeline.nowMs >= untilMs);
  }

  /**
   * Asks a leader to trim its log. Waits only briefly, because an unsafe trim never completes unless a mutant allows
   * it.
   */
  async trim(node: SimNode): Promise<void> {
    const trimmed = node.process?.streams.get(group)?.trim();
    await Promise.race([trimmed?.catch(() => {}), this.sleep(300)]);
  }

  /** Appends at an expected offset, through one node. */
  async appendAt(node: SimNode, expectedOffset: number): Promise<void> {
    await this.#client([node]).appendAt(group, expectedOffset);
  }

  #client(nodes: readonly SimNode[]): SimClient {
    this.#clients += 1;
    return new SimClient(this.#stage.world, nodes, this.#stage.histories, this.#clients);
  }
}
