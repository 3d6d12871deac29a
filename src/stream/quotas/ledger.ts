/**
 * The usage of all quotas, as this node knows it. It is derived from the catalogue and from the sizes of logs, and is
 * never stored. No log is read or woken for it.
 *
 * Each copy of a stream reports its size, and one report counts: that of the latest leader, or else of the longest log.
 * @module
 */
import { present } from "../../base/assert.ts";
import { type Quota, QuotaIndex, type QuotaUsage } from "../../model/quota.ts";
import type { Replica } from "../../replica/replica.ts";
import { ChangeList } from "./change-list.ts";

/** The part of a `StreamLog` that quotas use. */
export interface QuotaLog {
  readonly name: string;
  readonly stored: { readonly id: number };
  readonly replica: QuotaReplica | undefined;
}

interface QuotaReplica extends Pick<Replica, "commit"> {
  readonly status: Pick<Replica["status"], "leadingTerm">;
  readonly storage: Pick<Replica["storage"], "storedBytes">;
}

/** The size of one copy. `bytes` and `endIndex` include the appends that are admitted, but not yet committed. */
export interface SizeReport {
  readonly id: number;
  readonly bytes: number;
  readonly endIndex: number;
  readonly commitIndex: number;
  /** 0 unless the node leads the stream. */
  readonly leadingTerm: number;
}

export interface SizePage {
  readonly sizes: readonly SizeReport[];
  /** The next request asks for the changes after this one. */
  readonly change: number;
  readonly hasMore: boolean;
}

/** A quota, with an account for each prefix that has streams. */
export interface Book {
  quota: Quota;
  readonly accounts: Map<string, Account>;
  /** Whether the other nodes were asked for their sizes since this node learned of the quota. */
  isComplete: boolean;
}

export interface Account {
  readonly book: Book;
  readonly prefix: string;
  streams: number;
  bytes: number;
  /** Of the writes that this node has admitted, and that may still store nothing. */
  pendingBytes: number;
}

/** A stream that has a quota. */
export class Entry {
  readonly log: QuotaLog;
  accounts: readonly Account[] = [];
  // The report that counts, and its node.
  bytes = 0;
  endIndex = 0;
  node = thisNode;
  /** A copy that ends below this index is partial. */
  minEndIndex = 0;
  /** A leader of an earlier term is deposed. */
  term = 1;
  // This node's copy, without and with the pending appends.
  storedBytes = 0;
  commitIndex = 0;
  ownBytes = 0;
  ownEndIndex = 0;
  pendingBytes = 0;
  pendingAppends = 0;
  /** For `ChangeList`. */
  change = 0;

  constructor(log: QuotaLog) {
    this.log = log;
  }
}

const thisNode = "";
/** A page has about 50 KB. */
const sizesPerPageMax = 4_000;

export class Ledger {
  readonly #books = new Map<string, Book>();
  readonly #entries = new Map<number, Entry>();
  readonly #changes = new ChangeList<Entry>();
  #index = new QuotaIndex([]);

  get books(): Book[] {
    return [...this.#books.values()];
  }

  entry(id: number): Entry | undefined {
    return this.#entries.get(id);
  }

  /** Visits the streams only if a prefix is added or removed. */
  setQuotas(quotas: readonly Quota[], streams: Iterable<{ readonly log: QuotaLog }>): void {
    const added = quotas.filter(({ prefix }) => !this.#books.has(prefix));
    const removed = new Set(this.#books.values());
    for (const quota of quotas) {
      const book = this.#books.get(quota.prefix) ?? { quota, accounts: new Map(), isComplete: false };
      book.quota = quota;
      this.#books.set(quota.prefix, book);
      removed.delete(book);
    }
    for (const { quota } of removed) this.#books.delete(quota.prefix);
    for (const entry of removed.size > 0 ? this.#entries.values() : []) {
      entry.accounts = entry.accounts.filter(({ book }) => !removed.has(book));
      if (entry.accounts.length === 0) this.remove(entry.log.stored.id);
    }
    this.#index = new QuotaIndex(quotas);
    const index = new QuotaIndex(added);
    for (const { log } of added.length > 0 ? streams : []) this.add(log, index);
  }

  add(log: QuotaLog, index = this.#index): void {
    const matches = index.matches(log.name);
    if (matches.length === 0) return;
    const entry = this.#entries.get(log.stored.id) ?? new Entry(log);
    this.#entries.set(log.stored.id, entry);
    for (const { quota, prefix } of matches) {
      const book = present(this.#books.get(quota.prefix), "each quota has a book");
      const account = book.accounts.get(prefix) ?? { book, prefix, streams: 0, bytes: 0, pendingBytes: 0 };
      book.accounts.set(prefix, account);
      account.streams += 1;
      account.bytes += entry.bytes;
      entry.accounts = entry.accounts.concat(account);
    }
    this.measure(entry);
  }

  remove(id: number): void {
    const entry = this.#entries.get(id);
    if (entry === undefined) return;
    for (const account of entry.accounts) {
      account.streams -= 1;
      account.bytes -= entry.bytes;
      if (account.streams === 0) account.book.accounts.delete(account.prefix);
    }
    entry.accounts = [];
    this.#entries.delete(id);
    this.#changes.remove(entry);
  }

  /** The usage of each quota that applies to a name. */
  usageOf(name: string): QuotaUsage[] {
    return this.#index.matches(name).map(({ quota, prefix }) => {
      const { streams = 0, bytes = 0 } = this.#books.get(quota.prefix)?.accounts.get(prefix) ?? {};
      return { quota, prefix, streams, bytes };
    });
  }

  /** Counts an append from its admission on, so concurrent appends can't together exceed a quota. */
  reserve(entry: Entry, bytes: number): void {
    entry.pendingAppends += 1;
    entry.pendingBytes += bytes;
    this.measure(entry, bytes);
  }

  release(entry: Entry, bytes: number): void {
    entry.pendingAppends -= 1;
    entry.pendingBytes -= bytes;
    this.measure(entry);
  }

  /** Takes the size of this node's copy. */
  measure(entry: Entry, addedBytes = 0): void {
    if (entry.accounts.length === 0) return;
    const { replica } = entry.log;
    const commitBefore = entry.commitIndex;
    // A stream that has moved away keeps its size.
    entry.storedBytes = replica?.storage.storedBytes ?? entry.storedBytes;
    entry.commitIndex = replica?.commit.index ?? entry.commitIndex;
    const { storedBytes } = entry;
    // The log has any part of the pending appends.
    const bytes = Math.min(Math.max(entry.ownBytes + addedBytes, storedBytes), storedBytes + entry.pendingBytes);
    const endIndex = entry.commitIndex + entry.pendingAppends;
    if (bytes === entry.ownBytes && endIndex === entry.ownEndIndex && entry.commitIndex === commitBefore) return;
    entry.ownBytes = bytes;
    entry.ownEndIndex = endIndex;
    this.#changes.mark(entry);
    count(entry, thisNode, ownReport(entry));
  }

  /** Takes the size of another node's copy. */
  reported(node: string, report: SizeReport): void {
    const entry = this.#entries.get(report.id);
    if (entry !== undefined && !(entry.node === thisNode && isLeader(entry))) count(entry, node, report);
  }

  /** The sizes of this node's copies that have changed since an earlier page. */
  sizesAfter(earlier: number): SizePage {
    const { items, change, hasMore } = this.#changes.after(earlier, sizesPerPageMax);
    return { sizes: items.map(ownReport), change, hasMore };
  }
}

function isLeader({ log }: Entry): boolean {
  return log.replica?.status.leadingTerm !== undefined;
}

function ownReport(entry: Entry): SizeReport {
  const { log, ownBytes: bytes, ownEndIndex: endIndex, commitIndex } = entry;
  return { id: log.stored.id, bytes, endIndex, commitIndex, leadingTerm: log.replica?.status.leadingTerm ?? 0 };
}

function count(entry: Entry, node: string, { bytes, endIndex, commitIndex, leadingTerm }: SizeReport): void {
  // Of two logs with the same end, the smaller one has carried out a trim.
  const isNewer = endIndex > entry.endIndex || (endIndex === entry.endIndex && bytes < entry.bytes);
  const leads = node === thisNode ? isLeader(entry) : leadingTerm >= entry.term;
  const isCorrection = node === entry.node && endIndex >= entry.minEndIndex;
  if (!leads && !isNewer && !isCorrection) return;
  entry.term = Math.max(entry.term, leadingTerm);
  entry.minEndIndex = leads ? commitIndex : Math.max(entry.minEndIndex, commitIndex);
  for (const account of entry.accounts) account.bytes += bytes - entry.bytes;
  entry.bytes = bytes;
  entry.endIndex = endIndex;
  entry.node = node;
}
