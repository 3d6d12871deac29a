/**
 * Starves the nodes of CPU: their work for Raft groups takes virtual time. Each group can stand for many, so that a
 * short run behaves like one with thousands of streams.
 * @module
 */
import { GroupViews } from "../../placement/group-views.ts";
import type { Effect } from "../../raft/effects.ts";
import { FollowerSessions } from "../../raft/follower-sessions.ts";
import type { Input } from "../../raft/inputs.ts";
import { RaftNode } from "../../raft/node.ts";
import { lanSettings } from "../../raft/types.ts";
import { UpstreamSessions } from "../../raft/upstream-sessions.ts";
import type { Cluster } from "./cluster.ts";
import { SlowCpu } from "./slow-cpu.ts";

/** Milliseconds on a whole core. These are rough estimates from a profile of a node during elections. */
const costsMs = {
  event: 0.08,
  /** To send or receive a group's message, or to save its vote. */
  message: 0.024,
  groupStep: 0.01,
  reconcilerVisit: 0.006,
  /** To list a group of a quiet session. */
  quietGroup: 0.002,
  /** To check one voter for a leader's lag. */
  contact: 0.001,
};

export interface StarvationOptions {
  /** The share of a core that each node gets. */
  readonly cores: number;
  /** How many groups each group stands for. The limits on concurrent work shrink by this factor. */
  readonly scale: number;
}

/** Meters the Raft core by patching its classes, so dispose of it before the next run. */
export class Starvation implements Disposable {
  readonly #cluster: Cluster;
  readonly #raftNodes = new Set<RaftNode>();
  readonly #patches = new DisposableStack();

  /** Slows the nodes that are running now, until they end. */
  constructor(cluster: Cluster, { cores, scale }: StarvationOptions) {
    const { world } = cluster;
    this.#cluster = cluster;
    for (const { server } of cluster.running) {
      if (server) server.process.cpu = new SlowCpu(world.timeline, costsMs.event / cores);
    }
    const spend = (ms: number) => world.current.cpu?.spend((ms * scale) / cores);
    this.#after(RaftNode.prototype, "step", (node, effects, [input]) => {
      if (!this.#raftNodes.has(node)) scaleLimits(node, scale);
      this.#raftNodes.add(node);
      for (const one of [input, ...effects]) spend(messagesIn(one) * costsMs.message);
    });
    this.#after(RaftNode.prototype, "inGroup", () => spend(costsMs.groupStep));
    this.#after(GroupViews.prototype, "of", () => spend(costsMs.reconcilerVisit));
    this.#after(FollowerSessions.prototype, "contactAtMs", () => spend(costsMs.contact));
    for (const { prototype } of [UpstreamSessions, FollowerSessions]) {
      const { quietGroups } = prototype;
      this.#patches.defer(() => Object.assign(prototype, { quietGroups }));
      prototype.quietGroups = function* (sinceMs) {
        for (const group of quietGroups.call(this, sinceMs)) {
          spend(costsMs.quietGroup);
          yield group;
        }
      };
    }
  }

  /** The number of groups without a leader that has followers. */
  get leaderless(): number {
    const replicas = [...this.#raftNodes].flatMap((node) => [...node.groups()]);
    const leaders = replicas.filter(({ role, pendingFetches }) => role.kind === "leader" && pendingFetches.size > 0);
    return new Set(replicas.map(({ group }) => group)).size - new Set(leaders.map(({ group }) => group)).size;
  }

  /** Blocks a node's event loop. */
  stall(nodeId: string, ms: number): void {
    const process = this.#cluster.machineOf(nodeId).server?.process;
    process?.post(() => process.cpu?.spend(ms));
  }

  [Symbol.dispose](): void {
    this.#patches.dispose();
  }

  /** Calls `meter` after each call of a method. */
  #after<Name extends string, Target extends Record<Name, (...args: never[]) => unknown>>(
    prototype: Target,
    name: Name,
    meter: (target: Target, result: ReturnType<Target[Name]>, args: Parameters<Target[Name]>) => void,
  ): void {
    const method = prototype[name];
    this.#patches.defer(() => Object.assign(prototype, { [name]: method }));
    Object.assign(prototype, {
      [name](this: Target, ...args: Parameters<Target[Name]>) {
        const result = Reflect.apply(method, this, args) as ReturnType<Target[Name]>;
        meter(this, result, args);
        return result;
      },
    });
  }
}

function scaleLimits({ settings }: RaftNode, scale: number): void {
  Object.assign(settings, {
    campaigningMaxGroups: lanSettings.campaigningMaxGroups / scale,
    campaignSlotMs: lanSettings.campaignSlotMs * scale,
    reconcilingMaxGroups: Math.max(Math.round(lanSettings.reconcilingMaxGroups / scale), 1),
  });
}

/** Heartbeats don't count, because their number doesn't grow with the groups. */
function messagesIn(one: Input | Effect): number {
  if ("calls" in one) return one.calls.length;
  if ("messages" in one) return one.messages.filter((message) => "group" in message).length;
  return one.kind === "save" ? 1 : 0;
}
