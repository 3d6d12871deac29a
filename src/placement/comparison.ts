/**
 * Compares the ends of this node's logs with those of the other nodes. A dormant group has no leader that would notice
 * a replica that is behind, and a leader's memory would not survive its restart.
 * - The first comparison with a process covers all its logs. Later ones cover only those that may have changed, so idle
 *   streams cost no traffic.
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
import type { ChangeCursor } from "../model/change-cursor.ts";
import { diskOf, endsBefore, type LogEnd, type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import type { EndsPage, EndsRequest, GroupEnd } from "../replica/log-ends.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";

/** Throws if the node doesn't respond. */
export type AskEnds = (node: NodeId, request: EndsRequest) => Promise<EndsPage>;

export interface ComparisonOptions {
  readonly driver: RaftDriver;
  readonly ask: AskEnds;
  /** Whether this node must have everything that `node` has of a group. */
  readonly follows: (group: number, node: NodeId) => boolean;
}

export class Comparison {
  /** When a comparison of many pages last got further than before. */
  progressAtMs = Number.NEGATIVE_INFINITY;
  readonly #options: ComparisonOptions;
  readonly #cursors = new Map<NodeId, ChangeCursor>();
  readonly #reached = new Map<NodeId, number>();
  readonly #disks = new Map<NodeId, string>();
  /** For each group in which this node was behind: the furthest end that another node has. */
  readonly #targets = new IdRows("term", "end");

  constructor(options: ComparisonOptions) {
    this.#options = options;
  }

  /** Resolves with whether the node has answered. */
  async compareWith(node: NodeId): Promise<boolean> {
    const since = this.#cursors.get(node);
    let first: ChangeCursor | undefined;
    for (let fromGroup: number | undefined = 0; fromGroup !== undefined;) {
      const page: EndsPage | undefined = await this.#options.ask(node, { since, fromGroup }).catch(() => undefined);
      if (page === undefined) return false;
      first ??= page.cursor;
      this.#disks.set(node, page.disk);
      for (const end of page.ends) this.#compare(end, node, page.disk);
      fromGroup = page.nextGroup;
      if (fromGroup === undefined || fromGroup <= (this.#reached.get(node) ?? 0)) continue;
      this.#reached.set(node, fromGroup);
      this.progressAtMs = this.#options.driver.options.clock.monotonicMs();
    }
    // A log on the first page may have changed before the last page was made.
    if (first) this.#cursors.set(node, first);
    return true;
  }

  /** Whether another node had more of the group than this node has now. */
  isBehind(group: number): boolean {
    const target = this.#targetOf(group);
    if (target === undefined) return false;
    const own = this.#options.driver.peek(group)?.last;
    if (own === undefined || endsBefore(own, target)) return true;
    this.#targets.delete(group);
    return false;
  }

  /** The groups in which this node may be behind. */
  groups(): Iterable<number> {
    return this.#targets;
  }

  /** Forgets that a group was behind. The other node's last batches may never be committed. */
  forget(group: number): void {
    this.#targets.delete(group);
  }

  /** Whether a replica's node has reported another disk, so that the replica is gone for good. */
  isReplaced(replica: ReplicaId): boolean {
    const { node, disk } = this.#options.driver.options;
    const host = nodeOf(replica);
    const current = host === node ? `${node}/${disk}` : this.#disks.get(host);
    return current !== undefined && current !== diskOf(replica);
  }

  #targetOf(group: number): LogEnd | undefined {
    const targets = this.#targets;
    return targets.has(group) ? { term: targets.get(group, "term"), end: targets.get(group, "end") } : undefined;
  }

  #compare(theirs: GroupEnd, node: NodeId, disk: string): void {
    const { driver, follows } = this.#options;
    const { group } = theirs;
    const replica = driver.peek(group);
    const own = replica?.last;
    if (replica && own?.term === theirs.term && own.end === theirs.end && follows(group, node))
      driver.dormancy.sameEndOn(replica, disk);
    const furthest = this.#targetOf(group) ?? own;
    // rule wake-only-if-behind: otherwise a short outage would wake every group
    if (furthest !== undefined && !endsBefore(furthest, theirs)) return;
    if (!follows(group, node)) return;
    this.#targets.set(group, "term", theirs.term);
    this.#targets.set(group, "end", theirs.end);
  }
}
