/**
 * Decides when a corrupt log may be rebuilt. A rebuild takes the log's intact records out of the cluster too, and they
 * may be the last copies. So a majority of the stream's voters must first report their logs: one of them then has every
 * committed record.
 * @module
 */
import type { Clock } from "../../host/clock.ts";
import type { GroupLog } from "../../log/state/types.ts";
import { type GroupRange, inRanges, type StreamCopy } from "../../peer/copies.ts";
import { mostComplete } from "../recovery/lost-copies.ts";

type KeptLog = Pick<GroupLog, "knownCommit" | "vote">;

export interface RebuildGuardOptions {
  readonly folder: { log(group: number): KeptLog | undefined };
  readonly clock: Pick<Clock, "monotonicMs">;
  /** The copies of the other nodes that respond, after they have woken the groups in `wake`. Never rejects. */
  readonly askCopies: (groups: GroupRange, wake: readonly number[]) => Promise<readonly StreamCopy[]>;
  /** Called once for a log that has to wait. */
  readonly waits: (group: number) => void;
}

const pauseMinMs = 500;
/** A round is costly among many streams, so the pause after it grows by this much for each reported copy. */
const pausePerCopyMs = 0.25;
/** A node that has just started doesn't know the others yet. */
const quietRounds = 5;
/** Per request, so that a slow disk can load them before the response is due. */
const wakesMax = 64;

export class RebuildGuard {
  readonly #options: RebuildGuardOptions;
  /** The groups for the next round. */
  readonly #asked = new Set<number>();
  /** For the groups of the last round: how many rounds in a row have found no majority. */
  #failedRounds = new Map<number, number>();
  #nextRoundAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: RebuildGuardOptions) {
    this.#options = options;
  }

  /** Whether the group's log may be rebuilt now. Asks the other nodes in the background, so call it until it is true. */
  allows(group: number): boolean {
    if (this.#failedRounds.get(group) === 0) {
      this.#failedRounds.delete(group);
      this.#asked.delete(group);
      return true;
    }
    this.#asked.add(group);
    if (this.#options.clock.monotonicMs() >= this.#nextRoundAtMs) void this.#round();
    return false;
  }

  async #round(): Promise<void> {
    const { clock, waits } = this.#options;
    const ranges = inRanges(this.#asked, (group) => group);
    this.#asked.clear();
    this.#nextRoundAtMs = Number.POSITIVE_INFINITY;
    const failedRounds = new Map<number, number>();
    let pauseMs = pauseMinMs;
    for (const { items: groups } of ranges) {
      const { held, copyCount } = await this.#ask(groups, []);
      pauseMs += pausePerCopyMs * copyCount;
      for (const group of groups) failedRounds.set(group, (this.#failedRounds.get(group) ?? 0) + 1);
      // A dormant copy may have the same corruption, which only a load finds. A log that must wait anyway wakes nothing.
      for (let at = 0; at < held.length; at += wakesMax) {
        const woken = held.slice(at, at + wakesMax);
        for (const group of (await this.#ask(woken, woken)).held) failedRounds.set(group, 0);
      }
      for (const group of groups) if (failedRounds.get(group) === quietRounds) waits(group);
    }
    this.#failedRounds = failedRounds;
    this.#nextRoundAtMs = clock.monotonicMs() + pauseMs;
  }

  /** Finds the groups of which a majority has intact copies. */
  async #ask(groups: readonly number[], wake: readonly number[]): Promise<{ held: number[]; copyCount: number }> {
    const { folder, askCopies } = this.#options;
    const copies = await askCopies({ start: Math.min(...groups), end: Math.max(...groups) + 1 }, wake);
    const copiesOf = Map.groupBy(copies, ({ group }) => group);
    const held = groups.filter((group) => isHeldBy(copiesOf.get(group) ?? [], folder.log(group)));
    return { held, copyCount: copies.length };
  }
}

function isHeldBy(copies: readonly StreamCopy[], log: KeptLog | undefined): boolean {
  const newest = mostComplete(copies);
  if (newest === undefined || log === undefined) return false;
  // A copy that is behind may name voters that the stream has left. A recovered one is shorter, but has a later term.
  if (newest.endIndex < log.knownCommit && newest.term <= log.vote.term) return false;
  // Nodes that start together may have the same damage, which each finds only when it loads the log.
  const intact = copies.filter((copy) => !copy.isCorrupt && !copy.isLoading && newest.voters.includes(copy.replica));
  return 2 * intact.length > newest.voters.length;
}
