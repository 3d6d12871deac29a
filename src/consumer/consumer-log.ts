/**
 * The state of cursors and consumer groups ("groups" in this file), stored as key-value pairs in the stream
 * `_consumers`. Each key starts with the id of the stream that is consumed.
 * See also: cursors (`cursors.ts`), groups (`groups.ts`), delayed records (`pages.ts`).
 * @module
 */

import { hash } from "node:crypto";
import { inSlices } from "../base/slices.ts";
import type { Clock } from "../host/clock.ts";
import type { Random } from "../host/random.ts";
import { invalidField, limitExceeded } from "../model/errors.ts";
import { shareOf, shareUsed } from "../model/limit-share.ts";
import type { Limits } from "../model/limits.ts";
import { withoutTokenSecrets } from "../model/token-secrets.ts";
import type { Replica } from "../replica/replica.ts";
import type { AgreedClock } from "../stream/agreed-clock.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import type { Stream } from "../stream/types.ts";
import { decodeConsumerGroup, type StoredConsumerGroup } from "../wire/consumer-group.ts";
import { type GroupStreams, IdleGroups } from "./idle-groups.ts";
import { idOf, kindOf } from "./key-index.ts";
import { KeyedLog, type KeyedValues } from "./keyed-log.ts";
import { type BranchedStreams, mayLackRewinds, repeatRewinds } from "./lost-rewinds.ts";
import { delayedMax, isVoidPage, PageStore } from "./pages.ts";

/** The middle part of a key. Keys have the form `STREAM_ID/KIND/NAME`. */
export type ConsumerKind = "cursor" | GroupKind | "subscription";

/** The groups of workers, or those of subscriptions. No request can name a group of a subscription. */
export type GroupKind = "group" | "push";

/** The name of a cursor or group. */
export interface ConsumerName {
  readonly streamId: number;
  readonly name: string;
}

export interface Owned {
  /** The client that created the cursor or group, as a hash of its name. Undefined without authentication. */
  readonly owner?: bigint | undefined;
}

export interface ConsumerLogOptions {
  readonly limits: Limits;
  /** Whether a stream was deleted, which makes its cursors and groups obsolete. */
  readonly isDeleted: (streamId: number) => boolean;
  /** Default: no stream is known, so no group becomes a row. */
  readonly nameOf?: GroupStreams["nameOf"];
  /** The entries of the catalogue. Default: none. */
  readonly streams?: BranchedStreams;
  readonly clock: Pick<Clock, "after" | "monotonicMs">;
  readonly random: Random;
  /** The time by which records are due. Default: the clock of each `ConsumerGroups`. */
  readonly time?: Pick<AgreedClock, "now"> | undefined;
  /** Replaces the value of `delayed_max`. */
  readonly delayedMax?: number;
}

/** One page of a listing. */
export interface ConsumerPage<T> {
  readonly items: readonly T[];
  /** The next page begins after this token. Absent on the last page. */
  readonly next?: string;
}

export interface PageRequest {
  readonly streamId?: number;
  readonly after: string;
  readonly limit: number;
  /** Whether the caller may see the cursors and groups of a stream. */
  readonly isShown: (stream: string) => boolean;
}

/** The cursors and groups, as held by the leader of `_consumers`. */
export class ConsumerLog {
  readonly pages: PageStore;
  readonly time: ConsumerLogOptions["time"];
  readonly #idle: IdleGroups;
  readonly #options: ConsumerLogOptions;
  #log: KeyedLog | undefined;
  /** Shared by the transactions that wait for lost rewinds. */
  #rewinding: Promise<void> | undefined;
  /** Caches the owner in each stored value, because each creation counts the values of its owner. */
  readonly #owners = new WeakMap<Uint8Array, bigint | undefined>();

  constructor(options: ConsumerLogOptions) {
    this.#options = options;
    this.pages = new PageStore({ ...options, delayedMax: options.delayedMax ?? delayedMax.value });
    this.time = options.time;
    this.#idle = new IdleGroups({ nameOf: options.nameOf ?? (() => undefined), isDeleted: options.isDeleted });
  }

  /** Runs a transaction (see `KeyedLog.transact`). @param stream The stream `_consumers`. */
  async transact<T>(stream: Stream, decide: (values: KeyedValues) => T): Promise<T> {
    const log = this.#logOf(stream);
    for (;;) {
      const done = await log.transact((values) =>
        mayLackRewinds(values, stream) ? undefined : { with: decide(values) },
      );
      if (done) return done.with;
      this.#rewinding ??= repeatRewinds(log, stream, this.#options.streams ?? (() => [])).finally(() => {
        this.#rewinding = undefined;
      });
      await this.#rewinding;
    }
  }

  /** Removes the state of deleted streams from the files of `_consumers` (see `KeyedLog.purge`). */
  purge(stream: LocalStream, replica: Replica): Promise<void> {
    return this.#logOf(stream).purge(replica.storage.base.offset, () => stream.changes.seal());
  }

  #logOf(stream: Stream): KeyedLog {
    const { limits, clock } = this.#options;
    this.#log ??= new KeyedLog({ stream, limits, clock, isObsolete: this.#isObsolete, rows: this.#idle });
    return this.#log;
  }

  /** A page of cursors or groups, ordered by stream id, then bytewise by name. Omits obsolete ones. */
  list<T extends { readonly stream: string }>(
    stream: Stream,
    kind: ConsumerKind,
    { streamId, after, limit, isShown }: PageRequest,
    decode: (value: Uint8Array) => T,
  ): Promise<ConsumerPage<T & ConsumerName>> {
    return this.transact(stream, (values) => {
      const keys = [...this.keys(values, kind, streamId)].sort(byStream);
      const items: (T & ConsumerName)[] = [];
      for (const key of keys.slice(after === "" ? 0 : keys.findLastIndex((each) => byStream(each, after) <= 0) + 1)) {
        const value = values.get(key);
        const item = value && { ...nameOf(kind, key), ...decode(value) };
        if (item === undefined || !isShown(item.stream)) continue;
        const last = items.at(-1);
        if (items.length === limit && last !== undefined) return { items, next: keyOf(kind, last) };
        items.push(item);
      }
      return { items };
    });
  }

  /**
   * Visits the groups of all subscriptions in slices, some of them twice. An idle group may lack its stream's name.
   * The caller must not change a group meanwhile.
   */
  async visitPushGroups(
    stream: Stream,
    visit: (name: ConsumerName, group: StoredConsumerGroup) => void,
  ): Promise<void> {
    const { clock } = this.#options;
    const log = this.#logOf(stream);
    const stored = await this.transact(stream, (values) =>
      Array.from(log.keysWithoutRows("push"), (key) => ({ key, value: values.get(key) })),
    );
    await inSlices(clock, stored, ({ key, value }) => value && visit(nameOf("push", key), decodeConsumerGroup(value)));
    // The rows come last, because a compaction may turn an object into a row.
    await inSlices(clock, this.#idle.groups(), ({ streamId, name, group }) => visit({ streamId, name }, group));
  }

  /** Resolves with true if the cursor or group existed. */
  delete(stream: Stream, kind: ConsumerKind, name: ConsumerName): Promise<boolean> {
    const key = keyOf(kind, name);
    return this.transact(stream, (values) => {
      const isKnown = values.get(key) !== undefined;
      if (isKnown) values.set(key, undefined);
      return isKnown;
    });
  }

  /**
   * Checks that a cursor or group may be created.
   * @throws {TailraceError} `limit`: the stream, the cluster or the owner has too many. `invalid_field`: the name has a
   *   token in it, which lists and metrics would show.
   */
  checkNew(
    values: KeyedValues,
    kind: ConsumerKind,
    { streamId, name, stream, owner }: ConsumerName & Owned & { readonly stream: string },
    limits: { readonly all: Limit; readonly ofStream: Limit },
    decode: (value: Uint8Array) => Owned,
  ): void {
    if (withoutTokenSecrets(name) !== name) {
      const hint = "Choose another name. Put the token in TAILRACE_TOKEN, or in the authorization header";
      throw invalidField(kind, `"${name}" is a token, not the name of a ${kind}`, hint);
    }
    let all = 0;
    let own = 0;
    for (const [id, size] of values.sizes(kind)) {
      if (this.#isDeleted(id)) continue;
      all += size;
      if (id === streamId) own += size;
    }
    const reached = own >= limits.ofStream.value ? limits.ofStream : all >= limits.all.value ? limits.all : undefined;
    const what = `Cannot create ${kind} "${name}" of stream "${stream}"`;
    const hint = `Delete ${kind}s that are not needed`;
    if (reached !== undefined) throw limitExceeded(what, reached, hint, { stream });
    if (owner === undefined) return;
    const counts = [
      { limit: limits.ofStream, used: own, id: streamId },
      { limit: limits.all, used: all, id: undefined },
    ];
    for (const { limit, used, id } of counts) {
      const share = shareOf(limit.value, this.#options.limits);
      if (used < share) continue;
      const owned = [...this.keys(values, kind, id)].filter((key) => this.#ownerOf(values.get(key), decode) === owner);
      if (owned.length >= share) throw shareUsed(what, limit, this.#options.limits, hint);
    }
  }

  #ownerOf(value: Uint8Array | undefined, decode: (value: Uint8Array) => Owned): bigint | undefined {
    if (value === undefined) return undefined;
    if (!this.#owners.has(value)) this.#owners.set(value, decode(value).owner);
    return this.#owners.get(value);
  }

  /** The keys of one kind, without obsolete ones. */
  *keys(values: KeyedValues, kind: ConsumerKind, streamId: number | undefined): Generator<string> {
    for (const key of values.keys(kind, streamId)) if (!this.#isOrphan(key)) yield key;
  }

  readonly #isObsolete = (key: string, get: KeyedValues["get"]): boolean => this.#isOrphan(key) || isVoidPage(key, get);

  /** The group of a subscription outlasts its stream, until the sender has counted the records that it has missed. */
  #isOrphan(key: string): boolean {
    return this.#isDeleted(idOf(key)) && kindOf(key) !== "push";
  }

  /** The id 0 is for keys that belong to no stream. */
  #isDeleted(streamId: number): boolean {
    return streamId !== 0 && this.#options.isDeleted(streamId);
  }
}

interface Limit {
  readonly name: string;
  readonly value: number;
}

/** Maximum length of a cursor or group name. Names are ASCII. */
const nameMaxLength = 255;

/** @throws {TailraceError} `invalid_field`. */
export function checkConsumerName(kind: ConsumerKind, name: string): void {
  if (name.length > 0 && name.length <= nameMaxLength && /^[a-zA-Z0-9._/-]+$/.test(name)) return;
  const why = name === "" ? `the ${kind}'s name is empty` : `it is not a valid ${kind} name`;
  throw invalidField(kind, why, `Use 1 to ${nameMaxLength} characters from a-z A-Z 0-9 . _ / -`);
}

/** The stored form of a client's name. See `Owned`. */
export function clientIdOf(name: string): bigint {
  return hash("sha256", name, "buffer").readBigUInt64LE();
}

export function keyOf(kind: ConsumerKind, { streamId, name }: ConsumerName): string {
  return `${streamId}/${kind}/${name}`;
}

function nameOf(kind: ConsumerKind, key: string): ConsumerName {
  return { streamId: idOf(key), name: key.slice(key.indexOf("/") + kind.length + 2) };
}

function byStream(a: string, b: string): number {
  return idOf(a) - idOf(b) || (a < b ? -1 : a > b ? 1 : 0);
}
