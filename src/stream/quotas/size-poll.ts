/**
 * Asks the other nodes for the sizes that have changed. One round runs at a time, and all who wait share the next.
 * @module
 */

import { shared } from "../../base/shared-run.ts";
import type { ChangeCursor } from "../../model/change-cursor.ts";
import type { Account, Ledger, SizePage } from "./ledger.ts";

export interface SizePeers {
  /** The other voters that may be up. Observers admit no appends. */
  nodes(): readonly string[];
  /** Resolves with undefined if the node doesn't answer. */
  ask(node: string, after: ChangeCursor): Promise<(SizePage & ChangeCursor) | undefined>;
}

const beginning = { startedMicros: 0, change: 0 };
/**
 * Enough for 250,000 streams. Appends wait for a round, so it must end soon, even if sizes change faster than they are
 * read. Further streams count with this node's copy until a later round has read their sizes.
 */
const pagesPerRoundMax = 64;
const shareOfQuota = 0.02;
export const shareMinBytes = 64 << 10;

export class SizePoll {
  /** Undefined on a standalone node. */
  peers: SizePeers | undefined;
  readonly #ledger: Ledger;
  #cursors = new Map<string, ChangeCursor>();
  /** The nodes whose last request failed. Rounds ask them, but don't wait for them. */
  readonly #failed = new Set<string>();
  readonly #reading = new Set<string>();
  /** Bytes admitted since the latest round began, and between the round before and the one that is running. */
  #spent = new Map<string, number>();
  #spentBefore = new Map<string, number>();

  constructor(ledger: Ledger) {
    this.#ledger = ledger;
  }

  /** Whether this node has admitted less than its share since its last complete round began. */
  hasShare(account: Account): boolean {
    const { key } = account;
    return (this.#spent.get(key) ?? 0) + (this.#spentBefore.get(key) ?? 0) < shareOf(account);
  }

  spend(account: Account, bytes: number): void {
    if (this.peers === undefined || account.book.quota.maxBytes === 0) return;
    const spent = (this.#spent.get(account.key) ?? 0) + bytes;
    this.#spent.set(account.key, spent);
    // Appends use the other half while the round runs.
    if (spent >= shareOf(account) / 2) void this.refresh();
  }

  /** Resolves after a round that begins after this call. */
  readonly refresh: () => Promise<void> = shared(() => this.#round());

  async #round(): Promise<void> {
    const { peers } = this;
    if (peers === undefined) return;
    const incomplete = this.#ledger.books.filter(({ isComplete }) => !isComplete);
    // Without a quota, the ledger has ignored the reports.
    if (incomplete.length > 0) this.#cursors = new Map();
    this.#spentBefore = this.#spent;
    this.#spent = new Map();
    const awaited: Promise<void>[] = [];
    for (const node of peers.nodes()) {
      if (this.#reading.has(node)) continue;
      const reading = this.#read(peers, node);
      if (!this.#failed.has(node)) awaited.push(reading);
    }
    await Promise.all(awaited);
    this.#spentBefore.clear();
    for (const book of incomplete) book.isComplete = true;
  }

  async #read(peers: SizePeers, node: string): Promise<void> {
    this.#reading.add(node);
    if (await this.#readPages(peers, node)) this.#failed.delete(node);
    else this.#failed.add(node);
    this.#reading.delete(node);
  }

  /** Resolves with whether the node has answered. */
  async #readPages(peers: SizePeers, node: string): Promise<boolean> {
    // A read that outlasts its round must not undo a reset of the cursors.
    const cursors = this.#cursors;
    for (let pages = 0; pages < pagesPerRoundMax; pages++) {
      const page = await peers.ask(node, cursors.get(node) ?? beginning);
      if (page === undefined) return false;
      const { sizes, hasMore, ...cursor } = page;
      for (const size of sizes) this.#ledger.reported(node, size);
      cursors.set(node, cursor);
      if (!hasMore) break;
    }
    return true;
  }
}

/** The bytes that a node admits without an answer from the others. */
function shareOf({ book }: Account): number {
  return Math.max(book.quota.maxBytes * shareOfQuota, shareMinBytes);
}
