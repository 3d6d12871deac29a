/**
 * Keeps the replicas of a node that starts out of Raft, because its folder may be an old disk snapshot.
 * - Every replica waits until the catalogue is current.
 * - A sole voter whose placement names other nodes then waits for their copies. If one is more recent and has other
 *   voters, the replica follows those, and catches up like any other. Its log is a prefix of theirs, so it is kept.
 * @module
 */
import { sleep } from "../../base/sleep.ts";
import type { Clock } from "../../host/clock.ts";
import { type GroupRange, inRanges, type StreamCopy } from "../../peer/copies.ts";
import type { LaterVoters } from "../../raft/log-view.ts";
import { endsBefore, type NodeId } from "../../raft/types.ts";
import type { ReplicaGroup } from "../../replica/replica-group.ts";
import type { StoredStream } from "../../wire/catalogue.ts";
import { listed } from "../common/admin-context.ts";
import { votersBeside } from "./catalogue-guard.ts";

type Guarded = Pick<ReplicaGroup, "group" | "self" | "last" | "isOpen" | "isSoleVoter" | "gate" | "laterVoters">;

export interface StreamGuardOptions {
  readonly node: NodeId;
  readonly clock: Clock;
  /** Resolves when the catalogue has all changes from before the start. */
  readonly caughtUp: Promise<void>;
  readonly entry: (group: number) => Pick<StoredStream, "nodes" | "soleVoter"> | undefined;
  /** The copies of each other node that responds. Never rejects. */
  readonly askCopies: (groups: GroupRange) => Promise<ReadonlyMap<NodeId, readonly StreamCopy[]>>;
  readonly outdated: (group: number) => void;
}

const pauseMinMs = 500;
/** A round is costly among many streams, so the pause after it grows by this much for each reported copy. */
const pausePerCopyMs = 0.25;
/** A node that has just started doesn't know the others yet. */
const quietRounds = 10;
const namesMax = 5;

export class StreamGuard {
  /** Says which nodes the sole voters have long been waiting for, and what to do. */
  problem: string | undefined;
  readonly #options: StreamGuardOptions;
  /** The sole voters that wait for copies, each with the function that releases it. */
  readonly #waiting = new Map<Guarded, () => void>();
  #hasCaughtUp = false;
  #isAsking = false;

  constructor(options: StreamGuardOptions) {
    this.#options = options;
    void options.caughtUp.then(() => {
      this.#hasCaughtUp = true;
    });
  }

  /** Sets the replica's `gate`, if it must wait. */
  check(replica: Guarded): void {
    // rule replica-awaits-catalogue
    if (replica.isSoleVoter) replica.gate = this.#confirm(replica);
    else if (!this.#hasCaughtUp) replica.gate = this.#options.caughtUp;
  }

  async #confirm(replica: Guarded): Promise<void> {
    await this.#options.caughtUp;
    if (this.#otherNodesOf(replica).length > 0) {
      await new Promise<void>((release) => {
        this.#waiting.set(replica, release);
        if (!this.#isAsking) void this.#ask();
      });
    }
    replica.gate = undefined;
  }

  #otherNodesOf({ group }: Guarded): NodeId[] {
    const { entry, node } = this.#options;
    return entry(group)?.nodes.filter((other) => other !== node) ?? [];
  }

  async #ask(): Promise<void> {
    const { clock } = this.#options;
    this.#isAsking = true;
    for (let round = 1, pauseMs = 0; this.#waiting.size > 0; round++) {
      // The first pause lets the other replicas join the round.
      await sleep(clock, pauseMs);
      const silent = new Set<NodeId>();
      pauseMs = pauseMinMs;
      for (const { start, end, items } of inRanges(this.#waiting.keys(), ({ group }) => group))
        pauseMs += pausePerCopyMs * (await this.#release(items, { start, end }, silent));
      const isStuck = round >= quietRounds && silent.size > 0;
      this.problem = isStuck ? waitWords(this.#waiting.size, [...silent].sort()) : undefined;
    }
    this.#isAsking = false;
  }

  /** Releases the replicas that need not wait, and adds the nodes that the others wait for. Returns the number of copies. */
  async #release(replicas: readonly Guarded[], groups: GroupRange, silent: Set<NodeId>): Promise<number> {
    const { node, askCopies, entry, outdated } = this.#options;
    const answers = await askCopies(groups);
    const copiesOf = new Map(replicas.map(({ group }) => [group, new Map<NodeId, StreamCopy>()]));
    for (const [peer, copies] of answers) for (const copy of copies) copiesOf.get(copy.group)?.set(peer, copy);
    for (const replica of replicas) {
      const copies = copiesOf.get(replica.group);
      const later = laterVotersIn(copies?.values() ?? [], replica, node);
      const missing = this.#otherNodesOf(replica).filter((peer) => !answers.has(peer) || copies?.get(peer)?.isCorrupt);
      // A recovery that has chosen this replica has given up the missing ones.
      const isChosen = entry(replica.group)?.soleVoter?.replica === replica.self;
      if (later === undefined && missing.length > 0 && !isChosen && replica.isOpen) {
        for (const peer of missing) silent.add(peer);
        continue;
      }
      // rule outdated-sole-voter-follows
      replica.laterVoters = later;
      if (later) outdated(replica.group);
      this.#waiting.get(replica)?.();
      this.#waiting.delete(replica);
    }
    return [...answers.values()].flat().length;
  }
}

/** The other voters of the most recent copy that has any, unless the replica is at least as recent. */
function laterVotersIn(copies: Iterable<StreamCopy>, replica: Guarded, node: NodeId): LaterVoters | undefined {
  let later: LaterVoters | undefined;
  for (const copy of copies) {
    const found = { voters: votersBeside(node, copy.voters), last: { term: copy.term, end: copy.endIndex } };
    if (found.voters.length > 0 && endsBefore((later ?? replica).last, found.last)) later = found;
  }
  return later;
}

function waitWords(count: number, silent: readonly NodeId[]): string {
  return (
    `${count} of its streams can't be used, because later records may be on ${listed(silent, namesMax)}. ` +
    'Start those nodes with intact data. Only if their disks are permanently lost, name them in "tailrace cluster recover"'
  );
}
