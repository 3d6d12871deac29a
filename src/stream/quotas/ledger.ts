/**
 * The usage of all quotas, as this node knows it. It is derived from the catalogue and from the sizes of logs, and is
 * never stored.
 *
 * An account is summed once, and then follows the changes of its streams. The accounts of plain prefixes share one pass
 * over the catalogue. Any other account is summed from its range of names at its first use, and is dropped again if it
 * is small and unused. A large sum runs in slices, and a change counts only if the sum has passed its stream.
 * @module
 */
import { present } from "../../base/assert.ts";
import { countBelow } from "../../base/binary-search.ts";
import { sleep } from "../../base/sleep.ts";
import type { CatalogueView, EntryFacts } from "../../catalogue/catalogue.ts";
import type { Clock } from "../../host/clock.ts";
import { hasVariable } from "../../model/pattern-template.ts";
import { isPerStream, type Quota, QuotaIndex, type QuotaUsage } from "../../model/quota.ts";
import { ChangeList } from "./change-list.ts";
import { type Copy, firstSize, reportOf, type SizeReport, SizeRows, type StreamSize } from "./stream-sizes.ts";

type Named = Pick<EntryFacts, "id" | "name">;

/** The streams that follow `last`, or all. */
type Pass = (last: Named | undefined) => Iterable<Named>;

export interface LedgerOptions {
  readonly clock: Clock;
  readonly catalogue: () => Pick<CatalogueView, "end" | "idOf"> & {
    peek(id: number): Named | undefined;
    scan(startId?: number): Iterable<Named>;
    byName(start: string): Iterable<Named>;
  };
  /** This node's copy of a stream. */
  readonly peek: (id: number) => Copy | undefined;
  /** Up to this many streams, the ledger drops nothing unless many users have left, and sums without a pause. */
  readonly residentMax: number;
}

export interface SizePage {
  readonly sizes: readonly SizeReport[];
  /** The next request asks for the changes after this one. */
  readonly change: number;
  readonly hasMore: boolean;
}

/** A quota, with the accounts of the prefixes that are in use. */
export interface Book {
  quota: Quota;
  readonly accounts: Map<string, Account>;
  /** Whether the other nodes were asked for their sizes since this node learned of the quota. */
  isComplete: boolean;
}

export interface Account {
  readonly book: Book;
  readonly prefix: string;
  /** The same for an account that is summed again. */
  readonly key: string;
  streams: number;
  bytes: number;
  /** Of the writes that this node has admitted, and that may still store nothing. */
  pendingBytes: number;
  /** Set while `streams` and `bytes` are partial. */
  sum: Sum | undefined;
}

interface Sum {
  readonly order: "id" | "name";
  last: Named | undefined;
  done: Promise<void> | undefined;
}

/** A stream under a quota that was written to lately. */
export interface Entry {
  readonly name: string;
  readonly size: StreamSize;
  accounts: readonly Account[];
}

/** A page has about 50 KB. */
const sizesPerPageMax = 4_000;
/** Streams without a quota cost a page little. */
const visitsPerPageMax = 20_000;
const streamsPerSlice = 1_000;
/** Summing a larger account again would take more than a few milliseconds. */
const smallAccountStreamsMax = 500;
/** Fewer accounts without a stream are not worth a pass over all. */
const emptiedAccountsMin = 100;

export class Ledger {
  readonly #options: LedgerOptions;
  readonly #books = new Map<string, Book>();
  /** An entry replaces its stream's row. Undefined for a stream without a quota. */
  readonly #entries = new Map<number, Entry | undefined>();
  readonly #changes: ChangeList;
  readonly #nodes: string[] = [];
  #rows = new SizeRows();
  #index = new QuotaIndex([]);
  /** Since the last time that they were dropped. */
  #made = { entries: 0, accounts: 0 };
  /** The accounts that have lost their last stream since accounts were dropped. */
  #emptied = 0;

  constructor(options: LedgerOptions) {
    this.#options = options;
    this.#changes = new ChangeList(5 * options.residentMax);
  }

  get books(): Book[] {
    return [...this.#books.values()];
  }

  setQuotas(quotas: readonly Quota[]): void {
    const added = quotas.filter(({ prefix }) => !this.#books.has(prefix));
    const books = quotas.map((quota) =>
      Object.assign(this.#books.get(quota.prefix) ?? { accounts: new Map(), isComplete: false }, { quota }),
    );
    const hadQuotas = this.#books.size > 0;
    this.#books.clear();
    for (const book of books) this.#books.set(book.quota.prefix, book);
    this.#index = new QuotaIndex(quotas);
    this.#dropEntries();
    if (quotas.length === 0 || !hadQuotas) this.#rows = new SizeRows();
    if (added.length > 0) this.#changes.markAll();
    const plain = added.filter(({ prefix }) => !hasVariable(prefix));
    if (plain.length > 0) this.#sumPlain(plain);
    for (const entry of this.#entries.values()) if (entry) entry.accounts = this.#accountsOf(entry.name);
  }

  quotasOf(name: string): Quota[] {
    return this.#index.matches(name).map(({ quota }) => quota);
  }

  /** The account of each quota that applies to a name. The caller must not keep them. */
  accountsOf(name: string): Account[] {
    const isMostlyEmpty = this.#emptied > Math.max(emptiedAccountsMin, this.#made.accounts / 2, this.#entries.size / 2);
    if (isMostlyEmpty || this.#made.accounts > 2 * this.#options.residentMax) this.#dropAccounts();
    return this.#accountsOf(name);
  }

  /** Undefined for a stream without a quota. The caller may keep it only while it has pending appends. */
  entry(id: number): Entry | undefined {
    if (this.#books.size === 0) return undefined;
    if (this.#entries.has(id)) return this.#entries.get(id);
    const name = this.#options.catalogue().peek(id)?.name;
    if (name === undefined) return undefined;
    if (this.#made.entries++ > this.#options.residentMax) this.#dropEntries();
    const accounts = this.accountsOf(name);
    const entry = accounts.length > 0 ? { name, accounts, size: this.#sizeOf(id) } : undefined;
    this.#entries.set(id, entry);
    if (entry) this.#measure(entry.size);
    return entry;
  }

  added(id: number, name: string): void {
    if (this.#books.size === 0 || this.#index.matches(name).length === 0) return;
    this.#add({ id, name }, 1, this.#counted(id));
    this.#changes.mark(id);
  }

  removed(id: number, name: string): void {
    const size = this.#entries.get(id)?.size ?? this.#rows.get(id);
    if (size?.isCounted) this.#add({ id, name }, -1, -size.bytes);
    this.#entries.delete(id);
    this.#rows.delete(id);
    this.#changes.forget(id);
  }

  /** Takes the size of this node's copy. */
  resized(id: number): void {
    if (this.#books.size === 0) return;
    const entry = this.#entries.get(id);
    const stream = entry ? undefined : this.#options.catalogue().peek(id);
    // A stream whose quota was removed keeps its row up to date, because another quota may cover it later.
    const size = entry?.size ?? (stream && this.#rows.get(id));
    if (size || this.#isCovered(stream)) this.#measure(size ?? this.#sizeOf(id));
  }

  /** Counts an append from its admission on, so concurrent appends can't together exceed a quota. */
  reserve({ size }: Entry, bytes: number): void {
    size.pendingAppends += 1;
    size.pendingBytes += bytes;
    this.#measure(size, bytes);
  }

  release({ size }: Entry, bytes: number): void {
    size.pendingAppends -= 1;
    size.pendingBytes -= bytes;
    if (this.#entries.get(size.id)?.size === size) this.#measure(size);
  }

  /** Takes the size of another node's copy, also if this node hasn't applied the stream's creation yet. */
  reported(node: string, report: SizeReport): void {
    const { id } = report;
    const catalogue = this.#options.catalogue();
    if (this.#books.size === 0 || (id < catalogue.end && catalogue.peek(id) === undefined)) return;
    const size = this.#sizeOf(id);
    const bytesBefore = size.bytes;
    size.reported(this.#nodes.indexOf(node) + 1 || this.#nodes.push(node), report, this.#options.peek(id));
    this.#changed(size, bytesBefore);
  }

  /** The sizes of this node's copies that have changed since an earlier page. */
  sizesAfter(earlier: number): SizePage {
    const catalogue = this.#options.catalogue();
    const next = this.#changes.after(earlier, sizesPerPageMax, () => endOf(catalogue));
    if (next.kind === "changed")
      return { sizes: next.ids.flatMap((id) => this.#ownReport(id) ?? []), change: next.change, hasMore: next.hasMore };
    const sizes: SizeReport[] = [];
    let visits = 0;
    for (const stream of this.#books.size > 0 ? catalogue.scan(next.startId) : []) {
      if (stream.id >= next.endId) break;
      if (sizes.length === sizesPerPageMax || visits++ === visitsPerPageMax)
        return { sizes, change: next.base + stream.id, hasMore: true };
      const report = this.#isCovered(stream) && this.#ownReport(stream.id);
      if (report) sizes.push(report);
    }
    const { sizes: later, change, hasMore } = this.sizesAfter(next.base + next.endId);
    return { sizes: [...sizes, ...later], change, hasMore };
  }

  /** For each quota, the `count` prefixes with the most bytes, and the number of all that have streams. */
  async rank(count: number): Promise<Map<string, { usage: QuotaUsage[]; total: number }>> {
    const index = this.#index;
    const ranks = new Map<string, { usage: QuotaUsage[]; total: number }>();
    // The names of an account follow each other, so each quota has one open account at a time.
    const open = new Map<Quota, { quota: Quota; prefix: string; streams: number; bytes: number }>();
    const close = (account: QuotaUsage) => {
      const rank = ranks.get(account.quota.prefix) ?? { usage: [], total: 0 };
      ranks.set(account.quota.prefix, rank);
      rank.total += 1;
      const place = countBelow(rank.usage.length, (at) => (rank.usage[at]?.bytes ?? 0) >= account.bytes);
      if (place < count) rank.usage.splice(place, 0, account);
      if (rank.usage.length > count) rank.usage.pop();
    };
    await this.#inSlices(this.#books.size > 0 ? this.#range("") : () => [], ({ id, name }) => {
      const matches = index.matches(name);
      const bytes = matches.length > 0 ? this.#sizeOf(id).bytes : 0;
      for (const { quota, prefix } of matches) {
        const before = open.get(quota);
        const account = before?.prefix === prefix ? before : { quota, prefix, streams: 0, bytes: 0 };
        if (before && before !== account) close(before);
        open.set(quota, account);
        account.streams += 1;
        account.bytes += bytes;
      }
    });
    for (const account of open.values()) close(account);
    return ranks;
  }

  #accountsOf(name: string): Account[] {
    return this.#index
      .matches(name)
      .map(({ quota, prefix }) => this.#bookOf(quota).accounts.get(prefix) ?? this.#sumRange(quota, prefix));
  }

  #sumPlain(quotas: readonly Quota[]): void {
    const index = new QuotaIndex(quotas);
    const accounts = new Map(quotas.map((quota) => [quota, this.#open(quota, quota.prefix)]));
    const streams: Pass = (last) => this.#options.catalogue().scan(last && last.id + 1);
    this.#sum([...accounts.values()], "id", streams, (name) =>
      index.matches(name).map(({ quota }) => present(accounts.get(quota), "each quota has an account")),
    );
  }

  #sumRange(quota: Quota, prefix: string): Account {
    const accounts = [this.#open(quota, prefix)] as const;
    const only: Pass = (last) => {
      const id = this.#options.catalogue().idOf(prefix);
      return last || id === undefined ? [] : [{ id, name: prefix }];
    };
    this.#sum(accounts, "name", isPerStream(quota) ? only : this.#range(prefix), () => accounts);
    return accounts[0];
  }

  #range(prefix: string): Pass {
    const { catalogue } = this.#options;
    return function* (last) {
      for (const { id, name } of catalogue().byName(last ? `${last.name}\0` : prefix)) {
        if (!name.startsWith(prefix)) return;
        yield { id, name };
      }
    };
  }

  #open(quota: Quota, prefix: string): Account {
    const book = this.#bookOf(quota);
    const key = `${quota.prefix} ${prefix}`;
    const account = { book, prefix, key, streams: 0, bytes: 0, pendingBytes: 0, sum: undefined };
    book.accounts.set(prefix, account);
    this.#made.accounts += 1;
    return account;
  }

  #sum(all: readonly Account[], order: Sum["order"], streams: Pass, of: (name: string) => typeof all): void {
    const sum: Sum = { order, last: undefined, done: undefined };
    for (const account of all) account.sum = sum;
    const count = (stream: Named) => {
      const accounts = of(stream.name);
      const bytes = accounts.length > 0 ? this.#counted(stream.id) : 0;
      for (const account of accounts) {
        account.streams += 1;
        account.bytes += bytes;
      }
      sum.last = stream;
    };
    sum.done = this.#inSlices(streams, count, () => {
      for (const account of all) account.sum = undefined;
    });
  }

  /** Begins anew after each pause, because an iteration may miss the streams that are created during it. */
  async #inSlices(streams: Pass, visit: (stream: Named) => void, finish = () => {}): Promise<void> {
    const { clock, residentMax } = this.#options;
    let last: Named | undefined;
    // The system streams come on top.
    for (let left = residentMax + 3; ; left = Math.min(streamsPerSlice, residentMax + 2)) {
      for (const { id, name } of streams(last)) {
        last = { id, name };
        visit(last);
        if (--left === 0) break;
      }
      if (left > 0) return finish();
      await sleep(clock, 0);
    }
  }

  /** The bytes of a stream that joins an account. */
  #counted(id: number): number {
    const size = this.#sizeOf(id);
    if (size.isCounted) return size.bytes;
    size.isCounted = true;
    this.#changed(size, size.bytes);
    return size.bytes;
  }

  #measure(size: StreamSize, addedBytes = 0): void {
    const bytesBefore = size.bytes;
    if (!size.measure(this.#options.peek(size.id), addedBytes)) return;
    this.#changes.mark(size.id);
    this.#changed(size, bytesBefore);
  }

  #changed(size: StreamSize, bytesBefore: number): void {
    const { id } = size;
    const entry = this.#entries.get(id);
    if (entry === undefined) this.#rows.set(size);
    if (!size.isCounted || size.bytes === bytesBefore) return;
    const name = entry?.name ?? present(this.#options.catalogue().peek(id), "a counted stream exists").name;
    this.#add({ id, name }, 0, size.bytes - bytesBefore, entry?.accounts);
  }

  /** Changes the accounts that include a stream. */
  #add(stream: Named, streams: number, bytes: number, accounts = this.#openAccountsOf(stream.name)): void {
    for (const account of accounts) {
      const { sum } = account;
      if (sum !== undefined && (sum.last === undefined || stream[sum.order] > sum.last[sum.order])) continue;
      account.streams += streams;
      account.bytes += bytes;
      if (streams < 0 && account.streams === 0) this.#emptied += 1;
    }
  }

  #openAccountsOf(name: string): readonly Account[] {
    return this.#index.matches(name).flatMap(({ quota, prefix }) => this.#bookOf(quota).accounts.get(prefix) ?? []);
  }

  #ownReport(id: number): SizeReport | undefined {
    const [size, copy] = [this.#entries.get(id)?.size, this.#options.peek(id)];
    return size?.pendingAppends ? size.ownReport(copy) : copy && reportOf(id, copy);
  }

  #dropEntries(): void {
    for (const [id, entry] of this.#entries) {
      if (entry?.size.pendingAppends) continue;
      if (entry) this.#rows.set(entry.size);
      this.#entries.delete(id);
    }
    this.#made.entries = 0;
  }

  #dropAccounts(): void {
    this.#dropEntries();
    const smallMax = Math.min(smallAccountStreamsMax, this.#options.residentMax);
    const used = new Set([...this.#entries.values()].flatMap((entry) => entry?.accounts ?? []));
    for (const { quota, accounts } of this.#books.values()) {
      for (const account of hasVariable(quota.prefix) ? accounts.values() : []) {
        const isUnused = !used.has(account) && account.pendingBytes === 0 && account.sum === undefined;
        if (isUnused && account.streams <= smallMax) accounts.delete(account.prefix);
      }
    }
    this.#made.accounts = 0;
    this.#emptied = 0;
  }

  #sizeOf(id: number): StreamSize {
    return this.#entries.get(id)?.size ?? this.#rows.get(id) ?? firstSize(id, this.#options.peek(id));
  }

  #isCovered(stream: Named | undefined): boolean {
    return stream !== undefined && this.#index.matches(stream.name).length > 0;
  }

  #bookOf({ prefix }: Quota): Book {
    return present(this.#books.get(prefix), "each quota has a book");
  }
}

/** The id after the last stream. While a checkpoint is being merged, streams exist beyond the catalogue's end. */
function endOf(catalogue: ReturnType<LedgerOptions["catalogue"]>): number {
  let { end } = catalogue;
  for (const { id } of catalogue.scan(end)) end = id + 1;
  return end;
}
