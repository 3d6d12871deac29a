/**
 * Asks the other nodes for the sizes that have changed. One round runs at a time, and all who wait share the next.
 * @module
 */
import type { Account, Ledger, SizePage, SizeReport } from "./ledger.ts";

/** A position in a node's changes. It is valid only for the process that started at this time. */
export interface SizeCursor {
  readonly startedMicros: number;
  readonly change: number;
}

export interface SizePeers {
  /** The other nodes that are up. */
  nodes(): readonly string[];
  /** Resolves with undefined if the node doesn't answer. */
  ask(node: string, after: SizeCursor): Promise<(SizePage & SizeCursor) | undefined>;
}

const beginning = { startedMicros: 0, change: 0 };
/** Enough for all streams. A round must end even if sizes change faster than they are read. */
const pagesPerRoundMax = 128;

export class SizePoll {
  /** Undefined on a standalone node. */
  peers: SizePeers | undefined;
  readonly #ledger: Ledger;
  readonly #catalogueEnd: () => number;
  readonly #cursors = new Map<string, SizeCursor>();
  /** Reports on streams whose creation this node hasn't applied yet, by node and id. */
  readonly #early = new Map<string, { readonly node: string; readonly size: SizeReport }>();
  /** Bytes admitted since the latest round began, and between the round before and the one that is running. */
  #spent = new Map<Account, number>();
  #spentBefore = new Map<Account, number>();
  #running: Promise<void> = Promise.resolve();
  #next: Promise<void> | undefined;

  constructor(ledger: Ledger, catalogueEnd: () => number) {
    this.#ledger = ledger;
    this.#catalogueEnd = catalogueEnd;
  }

  /** The bytes that this node has admitted since its last complete round began. */
  spent(account: Account): number {
    return (this.#spent.get(account) ?? 0) + (this.#spentBefore.get(account) ?? 0);
  }

  spend(account: Account, bytes: number): void {
    if (this.peers) this.#spent.set(account, (this.#spent.get(account) ?? 0) + bytes);
  }

  /** Resolves after a round that begins after this call. */
  refresh(): Promise<void> {
    this.#next ??= this.#running.then(() => {
      this.#next = undefined;
      this.#running = this.#round();
      return this.#running;
    });
    return this.#next;
  }

  catalogueChanged(): void {
    for (const [key, { node, size }] of this.#early) {
      if (size.id >= this.#catalogueEnd()) continue;
      this.#early.delete(key);
      this.#ledger.reported(node, size);
    }
  }

  async #round(): Promise<void> {
    const { peers } = this;
    if (peers === undefined) return;
    const incomplete = this.#ledger.books.filter(({ isComplete }) => !isComplete);
    // Earlier reports on the streams of a new quota were dropped.
    if (incomplete.length > 0) this.#cursors.clear();
    this.#spentBefore = this.#spent;
    this.#spent = new Map();
    await Promise.all(peers.nodes().map((node) => this.#read(peers, node)));
    this.#spentBefore.clear();
    for (const book of incomplete) book.isComplete = true;
  }

  async #read(peers: SizePeers, node: string): Promise<void> {
    for (let pages = 0; pages < pagesPerRoundMax; pages++) {
      const page = await peers.ask(node, this.#cursors.get(node) ?? beginning);
      if (page === undefined) return;
      const { sizes, hasMore, ...cursor } = page;
      for (const size of sizes) {
        if (size.id < this.#catalogueEnd()) this.#ledger.reported(node, size);
        else this.#early.set(`${node} ${size.id}`, { node, size });
      }
      this.#cursors.set(node, cursor);
      if (!hasMore) return;
    }
  }
}
