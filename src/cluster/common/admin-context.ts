/**
 * The context that administrative changes share: what this node knows about the cluster, and helpers for waiting and
 * for creating errors.
 * @module
 */

import { sleep } from "../../base/sleep.ts";
import type { Clock } from "../../host/clock.ts";
import { invalidField, TailraceError } from "../../model/errors.ts";
import { type Member, type MemberList, mayBeUp } from "../../model/member.ts";
import type { GroupRange, NodeCopies } from "../../peer/copies.ts";
import type { EpochsChange } from "../../peer/epochs.ts";
import type { Group } from "../../raft/group.ts";
import type { NodeId, ReplicaId } from "../../raft/types.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import { NotLeaderError, OutcomeUnknownError, RejectedError } from "../../replica/replica-errors.ts";
import type { ArchiveView } from "../../routing/archive-view.ts";
import type { ServerHealth } from "../../routing/cluster-view.ts";
import type { Peers } from "../../routing/peers.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { explainNoSpace } from "../../stream/stream-errors.ts";
import type { Feature } from "../../wire/features.ts";
import { nodesOf } from "./group-status.ts";

/** Moves consumers back to these offsets, by stream id, if they are beyond them. @throws {TailraceError} */
export type RewindConsumers = (ends: ReadonlyMap<number, number>) => Promise<void>;

export interface AdminDependencies {
  readonly clusterId: string;
  readonly driver: RaftDriver;
  readonly streams: Pick<LocalStreams, "catalogue" | "meta" | "endDeletion">;
  readonly nodes: MemberList;
  /** Undefined if this node has no archive. */
  readonly archive?: ArchiveView | undefined;
  readonly peers?: Pick<Peers, "call"> | undefined;
  readonly rewindConsumers?: RewindConsumers;
  readonly clock: Clock;
  /** Called when an operator transfers leadership, so that automatic balancing doesn't undo the transfer. */
  readonly leadersChosen: () => void;
  /** Asks a node for its copies of some groups. An older version lists those with a voter on `nodes`. Undefined if it doesn't answer. */
  readonly copiesOf: (node: NodeId, nodes: readonly NodeId[], groups: GroupRange) => Promise<NodeCopies | undefined>;
  /** Resolves when the change is durable on a node, and in force. */
  readonly raiseEpochs: (node: NodeId, change: EpochsChange) => Promise<void>;
  /** Asks another node whether its version supports a feature. Undefined if it doesn't answer. Never rejects. */
  readonly askWhetherReads: (node: NodeId, feature: Feature) => Promise<boolean | undefined>;
  /** Asks another node for the fingerprints of its push keys. Undefined if it doesn't answer. Never rejects. */
  readonly askPushKeys: (node: NodeId) => Promise<readonly string[] | undefined>;
  /** This node's health. */
  readonly health: () => ServerHealth;
  /** Asks another node for its health. Undefined if it doesn't answer. Never rejects. */
  readonly askHealthOf: (node: NodeId) => Promise<ServerHealth | undefined>;
}

/** The default time to wait for a change to take effect. */
const changeMaxMs = 10_000;
/** Time to wait for a node that has just started. Gossip needs about a second to announce it. */
export const startedMaxMs = 2_000;
const pollIntervalMs = 50;

export class AdminContext {
  readonly driver: RaftDriver;
  readonly streams: AdminDependencies["streams"];
  readonly dependencies: AdminDependencies;

  constructor(dependencies: AdminDependencies) {
    this.driver = dependencies.driver;
    this.streams = dependencies.streams;
    this.dependencies = dependencies;
  }

  get self(): NodeId {
    return this.driver.options.node;
  }

  /** The local replica of `_meta`. @throws {TailraceError} `not_ready`. */
  meta(what: string): Group {
    const meta = this.driver.core.group(metaGroup);
    if (meta) return meta;
    throw notReady(what, "this node is still starting", "Try again in a moment");
  }

  /** The voters of `_meta`. */
  metaVoters(): readonly ReplicaId[] {
    return this.driver.core.group(metaGroup)?.log.voters ?? [];
  }

  /** The nodes that are voters of the cluster, ordered by id. */
  voters(): readonly NodeId[] {
    return nodesOf(this.metaVoters());
  }

  /** The health of this node or another one. Undefined if the node doesn't respond. */
  async healthOf(node: NodeId): Promise<ServerHealth | undefined> {
    return node === this.self ? this.dependencies.health() : await this.dependencies.askHealthOf(node);
  }

  /** All known members, including this node. */
  members(): readonly Member[] {
    return this.dependencies.nodes.members();
  }

  /** Returns the member with this id. @throws {TailraceError} `invalid_field` if there is none. */
  member(node: NodeId): Member {
    const members = this.members();
    const found = members.find(({ id }) => id === node);
    if (found) return found;
    const todo = `Name one of ${members.map(({ id }) => id).join(", ")}`;
    throw invalidField("node_id", `no node "${node}" is known`, todo);
  }

  isUp(node: NodeId): boolean {
    return this.members().some(({ id, state }) => id === node && state === "alive");
  }

  /** The nodes that are not known to be down, including this one. Gossip may not have met all voters yet. */
  maybeUp(): readonly NodeId[] {
    const members = this.members();
    const down = new Set(members.flatMap((member) => (mayBeUp(member) ? [] : member.id)));
    return [...new Set([...members.map(({ id }) => id), ...this.voters()])].filter((node) => !down.has(node)).sort();
  }

  /** Waits briefly for a node to be alive, because it may have just started. */
  async waitUntilUp(node: NodeId): Promise<void> {
    await this.until(() => this.isUp(node), startedMaxMs);
  }

  /** Waits for a write to `_meta`, and converts replication errors into errors for the client. */
  async committed<T>(
    what: string,
    change: Promise<T>,
    todo = "Try again in a moment, or see tailrace cluster status",
  ): Promise<T> {
    try {
      return await change;
    } catch (error) {
      if (error instanceof RejectedError) throw rejected(what, error.message, todo);
      if (error instanceof NotLeaderError) throw notReady(what, "the leader of the cluster has changed", todo);
      if (error instanceof OutcomeUnknownError)
        throw notReady(what, `the outcome of the change is unknown: ${error.message}`, todo);
      throw explainNoSpace(error, what, {});
    }
  }

  /** Polls a condition, and resolves with whether it became true in time. */
  async until(condition: () => boolean | Promise<boolean>, waitMaxMs = changeMaxMs): Promise<boolean> {
    const { clock } = this.dependencies;
    const endMs = clock.monotonicMs() + waitMaxMs;
    while (!(await condition())) {
      if (clock.monotonicMs() >= endMs) return false;
      await sleep(clock, pollIntervalMs);
    }
    return true;
  }
}

/** The error for a change that is impossible in the cluster's current state. */
export function rejected(what: string, why: string, todo: string): TailraceError {
  return new TailraceError("cluster_refused", { what, why, todo });
}

/** The error for a change that is not complete, but may succeed later. */
export function notReady(what: string, why: string, todo: string): TailraceError {
  return new TailraceError("not_ready", { what, why, todo }, { retryAfterMs: 1000 });
}

/**
 * Lists at most `max` names for a message, followed by the number of omitted ones.
 * @param count The total, if `names` is incomplete.
 */
export function listed(names: readonly string[], max: number, count = names.length): string {
  return names.slice(0, max).join(", ") + (count > max ? ` and ${count - max} more` : "");
}
