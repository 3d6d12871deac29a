/**
 * Enforces the quotas on one node.
 *
 * The leader of a stream admits appends by its own ledger. After a share of a quota, it must ask the other nodes for
 * their sizes before it admits more. A round that begins when the quota is full finds it full, so each node overshoots
 * by at most that share and one batch, however fast the writers are.
 * @module
 */

import { every } from "../../base/every.ts";
import { shared } from "../../base/shared-run.ts";
import { counted } from "../../base/units.ts";
import type { CatalogueView } from "../../catalogue/catalogue.ts";
import { batchHeaderBytes } from "../../model/batch.ts";
import type { ChangeCursor } from "../../model/change-cursor.ts";
import { TailraceError } from "../../model/errors.ts";
import { isPerStream, listedPrefixesMax, type Quota, type QuotaUsage, quotaPattern } from "../../model/quota.ts";
import { quotaLimits } from "../../model/quota-limits.ts";
import type { StreamSettings } from "../../model/stream-settings.ts";
import { QuotaBounds } from "./bounds.ts";
import { type Account, type Entry, Ledger, type LedgerOptions, type SizePage } from "./ledger.ts";
import { type SizePeers, SizePoll } from "./size-poll.ts";

export interface QuotasOptions extends LedgerOptions {
  readonly time: { now(): { readonly latestMicros: number } | undefined };
  readonly catalogue: () => ReturnType<LedgerOptions["catalogue"]> & {
    readonly size: number;
    readonly facts: Pick<CatalogueView["facts"], "quotas">;
  };
  readonly defaultsOf: (name: string) => StreamSettings;
}

/** Must take the write's place in the log before it returns. With a rejection, it must store nothing. */
type Write<T> = (rejection?: TailraceError) => Promise<T>;

interface WaitingWrite {
  readonly bytes: number;
  readonly start: (rejection?: TailraceError) => void;
}

/** Whether a write fits its stream's quotas, or what it must wait for. */
type Verdict =
  | { readonly kind: "fits" }
  | { readonly kind: "rejected"; readonly error: TailraceError }
  /** This node must first ask the others for their sizes. */
  | { readonly kind: "needs_poll" }
  /** An account is still being summed. */
  | { readonly kind: "needs_sum"; readonly done: Promise<void> | undefined }
  /** The write fits only if a pending write of the account stores nothing, as a duplicate or a conflict does. */
  | { readonly kind: "needs_release"; readonly account: Account };

const fits: Verdict = { kind: "fits" };
const needsPoll: Verdict = { kind: "needs_poll" };
const pollEveryMs = 1_000;
/** A ranking visits every stream. Among many, it is reused for so long that it takes at most about 5 % of a core. */
const rankingReuseMsPerStream = 0.2;
const freshRankingStreamsMax = 20_000;

export class Quotas {
  readonly #options: QuotasOptions;
  readonly #ledger: Ledger;
  readonly #poll: SizePoll;
  readonly #startedMicros: number;
  /** By stream id, in the order of their arrival. The limits on calls and request bodies bound them. */
  readonly #waiting = new Map<number, WaitingWrite[]>();
  /** Called when the next pending write of an account ends. */
  readonly #releases = new Map<Account, (() => void)[]>();
  #all: readonly Quota[] = [];
  #ranking: { readonly atMs: number; readonly ranks: ReturnType<Ledger["rank"]> } | undefined;
  readonly #rank = shared(() => this.#ledger.rank(listedPrefixesMax));

  constructor(options: QuotasOptions) {
    this.#options = options;
    this.#ledger = new Ledger(options);
    this.#poll = new SizePoll(this.#ledger);
    this.#startedMicros = options.clock.nowMicros();
  }

  /** Sorted by prefix. */
  get all(): readonly Quota[] {
    return this.#all;
  }

  /** Follows the sizes on the other nodes, until it is cancelled. */
  connect(peers: SizePeers): { cancel(): void } {
    this.#poll.peers = peers;
    return every(this.#options.clock, pollEveryMs, () => this.refresh());
  }

  /** Resolves once the usage includes all writes that reachable nodes have acknowledged. */
  async refresh(): Promise<void> {
    if (this.#all.length > 0) await this.#poll.refresh();
  }

  /** Answers another node's poll. */
  sizesAfter({ startedMicros, change }: ChangeCursor): SizePage & ChangeCursor {
    const page = this.#ledger.sizesAfter(startedMicros === this.#startedMicros ? change : 0);
    return { ...page, startedMicros: this.#startedMicros };
  }

  /** Must follow the calls of `added` and `removed` for a change of the catalogue. */
  catalogueChanged(): void {
    const { quotas } = this.#options.catalogue().facts;
    if (quotas === this.#all) return;
    this.#all = quotas;
    this.#ranking = undefined;
    this.#ledger.setQuotas(quotas);
  }

  /** Only for a creation, and not for the streams that exist at the start. */
  added(id: number, name: string): void {
    this.#ledger.added(id, name);
  }

  removed(id: number, name: string): void {
    this.#ledger.removed(id, name);
  }

  /** Called when the size of a local log may have changed. */
  resized(id: number): void {
    this.#ledger.resized(id);
  }

  /** The usage of each quota that applies to a name. It may be too low until `summed` has resolved. */
  usageOf(name: string): QuotaUsage[] {
    return this.#ledger.accountsOf(name).map(usageIn);
  }

  /** Waits for the first sums of a name's large accounts. */
  async summed(name: string): Promise<void> {
    await Promise.all(this.#ledger.accountsOf(name).map(({ sum }) => sum?.done));
  }

  /** The prefixes with the most bytes, and the number of all that have streams. @param quota Default: all. */
  async largest(count: number, quota?: string): Promise<{ usage: QuotaUsage[]; total: number }> {
    const nowMs = this.#options.clock.monotonicMs();
    const { size } = this.#options.catalogue();
    const reuseMs = size > freshRankingStreamsMax ? size * rankingReuseMsPerStream : 0;
    if (this.#ranking === undefined || nowMs >= this.#ranking.atMs + reuseMs)
      this.#ranking = { atMs: nowMs, ranks: this.#rank() };
    const ranks = await this.#ranking.ranks;
    const asked = (quota === undefined ? this.#all.map(({ prefix }) => prefix) : [quota]).flatMap(
      (prefix) => ranks.get(prefix) ?? [],
    );
    const usage = asked.flatMap((rank) => rank.usage.slice(0, count)).sort((a, b) => b.bytes - a.bytes);
    return { usage: usage.slice(0, count), total: asked.reduce((sum, { total }) => sum + total, 0) };
  }

  boundsOf(name: string): QuotaBounds {
    const quotas = this.#ledger.quotasOf(name);
    const defaults = quotas.length > 0 ? this.#options.defaultsOf(name) : undefined;
    return new QuotaBounds(quotas, this.#options.time.now()?.latestMicros, defaults);
  }

  /**
   * @param pending The number of other creations under a prefix that may still be committed.
   * @throws {TailraceError} `limit`, or `not_ready` while a large account is being summed.
   */
  checkCreation(name: string, pending: (prefix: string) => number): void {
    for (const account of this.#ledger.accountsOf(name)) {
      const usage = usageIn(account);
      const { maxStreams, maxBytes } = usage.quota;
      if (maxStreams > 0 && usage.streams + pending(usage.prefix) >= maxStreams)
        throw overQuota("create", name, usage, "maxStreams");
      if (maxBytes > 0 && usage.bytes >= maxBytes) throw overQuota("create", name, usage, "maxBytes");
      if (account.sum && (maxStreams > 0 || maxBytes > 0)) throw stillCounting(name, usage);
    }
  }

  /** The error for the first batch of a stream that doesn't exist yet, as far as this node knows. */
  rejectionOfFirst(name: string, payloadBytes: number): TailraceError | undefined {
    const added = payloadBytes && batchHeaderBytes + payloadBytes;
    const full = this.usageOf(name).find(({ quota, bytes }) => quota.maxBytes > 0 && bytes + added > quota.maxBytes);
    if (full === undefined) return undefined;
    // As in `checkCreation`, the number of streams comes first.
    const { maxStreams } = full.quota;
    return overQuota("create", name, full, maxStreams > 0 && full.streams >= maxStreams ? "maxStreams" : "maxBytes");
  }

  /** The error for a stream that has no room for any batch, as far as this node knows. */
  rejectionIfFull(id: number): TailraceError | undefined {
    const verdict = this.#verdict(this.#ledger.entry(id), batchHeaderBytes);
    return verdict.kind === "rejected" ? verdict.error : undefined;
  }

  /** Whether the writes to a stream must pass `admit`. */
  covers(id: number): boolean {
    return this.#ledger.entry(id) !== undefined || this.#waiting.has(id);
  }

  /**
   * Runs a write once it is known whether it fits. The writes to a stream keep their order.
   * @param payloadBytes Undefined for a write that no quota rejects.
   */
  admit<T>(id: number, payloadBytes: number | undefined, write: Write<T>): Promise<T> {
    const bytes = payloadBytes === undefined ? 0 : batchHeaderBytes + payloadBytes;
    const waiting = this.#waiting.get(id);
    const entry = this.#ledger.entry(id);
    if (waiting === undefined && this.#verdict(entry, bytes).kind === "fits") return this.#run(entry, bytes, write);
    // A rejection waits for a round too, because another node may have freed space.
    return new Promise((resolve) => {
      const start = (rejection?: TailraceError) =>
        resolve(rejection ? write(rejection) : this.#run(this.#ledger.entry(id), bytes, write));
      if (waiting) waiting.push({ bytes, start });
      else void this.#drain(id, [{ bytes, start }]);
    });
  }

  async #drain(id: number, waiting: WaitingWrite[]): Promise<void> {
    this.#waiting.set(id, waiting);
    while (waiting.length > 0) {
      await this.#poll.refresh();
      for (let next = waiting[0]; next !== undefined; next = waiting[0]) {
        const verdict = this.#verdict(this.#ledger.entry(id), next.bytes);
        if (verdict.kind === "needs_poll") break;
        if (verdict.kind === "needs_release") await this.#nextRelease(verdict.account);
        else if (verdict.kind === "needs_sum") await verdict.done;
        else {
          waiting.shift();
          next.start(verdict.kind === "rejected" ? verdict.error : undefined);
        }
      }
    }
    this.#waiting.delete(id);
  }

  #nextRelease(account: Account): Promise<void> {
    const waiters = this.#releases.get(account) ?? [];
    this.#releases.set(account, waiters);
    return new Promise((resolve) => waiters.push(resolve));
  }

  #verdict(entry: Entry | undefined, bytes: number): Verdict {
    if (entry === undefined || bytes === 0) return fits;
    let verdict = fits;
    for (const account of entry.accounts) {
      const { quota, isComplete } = account.book;
      if (quota.maxBytes === 0) continue;
      if (account.sum) return { kind: "needs_sum", done: account.sum.done };
      const excessBytes = account.bytes + bytes - quota.maxBytes;
      if (excessBytes > account.pendingBytes) {
        const error = overQuota("write to", entry.name, { quota, prefix: account.prefix }, "maxBytes");
        return { kind: "rejected", error };
      }
      if (excessBytes > 0) verdict = { kind: "needs_release", account };
      else if (verdict.kind === "fits" && this.#poll.peers && !(isComplete && this.#poll.hasShare(account)))
        verdict = needsPoll;
    }
    return verdict;
  }

  #run<T>(entry: Entry | undefined, bytes: number, write: Write<T>): Promise<T> {
    if (entry === undefined) return write();
    const { accounts } = entry;
    for (const account of accounts) {
      account.pendingBytes += bytes;
      this.#poll.spend(account, bytes);
    }
    this.#ledger.reserve(entry, bytes);
    const writing = write();
    const release = () => {
      this.#ledger.release(entry, bytes);
      for (const account of accounts) {
        account.pendingBytes -= bytes;
        for (const wake of this.#releases.get(account) ?? []) wake();
        this.#releases.delete(account);
      }
    };
    writing.then(release, release);
    return writing;
  }
}

function usageIn({ book, prefix, streams, bytes }: Account): QuotaUsage {
  return { quota: book.quota, prefix, streams, bytes };
}

function stillCounting(stream: string, { quota, prefix }: QuotaUsage): TailraceError {
  const why = `the node is still counting the streams in "${quotaPattern(quota, prefix)}" for their quota`;
  const words = { what: `Cannot create stream "${stream}"`, why, todo: "Try again" };
  return new TailraceError("not_ready", words, { stream, retryAfterMs: 200, fate: "nothing_written" });
}

/** It doesn't quote the usage, which may include streams that the caller can't view. */
function overQuota(
  verb: string,
  stream: string,
  { quota, prefix }: Pick<QuotaUsage, "quota" | "prefix">,
  key: keyof typeof quotaLimits,
): TailraceError {
  const limit = { name: quotaLimits[key], value: quota[key] };
  const [unit, remedy] = key === "maxBytes" ? ["byte", "Delete or empty"] : ["stream", "Delete"];
  const words = {
    what: `Cannot ${verb} stream "${stream}"`,
    why: `the quota "${quotaPattern(quota)}" allows ${counted(limit.value, unit)} in "${quotaPattern(quota, prefix)}" (${limit.name})`,
    todo: `${remedy} ${isPerStream(quota) ? "the stream" : "streams there"}, or ask an administrator of the cluster to raise the quota. Reads still work`,
  };
  return new TailraceError("limit", words, { stream, limit, fate: "nothing_written" });
}
