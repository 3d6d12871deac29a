/**
 * Keeps each user of an application within a share of the producers.
 * - A leader's memory for a stream's producers counts for the user who appended last. Above the share, that user's other
 *   streams unload theirs. The next append loads them from the log again, so no duplicate is missed.
 * - A member of a shared stream may begin too few producers to make the stream forget those of the others.
 * @module
 */
import { RecentValues } from "../base/recent-values.ts";
import { TokenBucket } from "../base/token-bucket.ts";
import type { Clock } from "../host/clock.ts";
import { limitExceeded, type TailraceError } from "../model/errors.ts";
import { producerMemory } from "../model/limits.ts";
import { isThrowawayId } from "../model/throwaway-id.ts";
import type { StreamMachine } from "./stream-machine.ts";
import type { AppendingUser, AppendOptions, AppendResult } from "./types.ts";

/** Remembered batches in a user's streams, besides the stream in use. Each takes up to 1 KB. */
export const userProducersMax = { name: "user_producers_max", value: 20_000 };
/** The same for all users together. Above it, the least recently used streams unload. */
const allUsersMax = 200_000;
/** How many batches a user may have loaded again each second, because loads share a few slots. */
const reloadsMaxPerS = 10_000;
const retryAfterMs = 100;
/** Each leader counts for itself, and three leaders together stay below the stream's limit. */
const memberMax = { name: "member_producers_max", value: producerMemory.producersMax / 4 };
/** A throwaway producer is needed only while its append is retried. */
const throwawayWindowMs = 600_000;
/** Limit on the idle users, and on the members, that are remembered. */
const rememberedMax = 50_000;
/** A user without loaded streams is forgotten after this time, which outlasts an append that is still loading one. */
const idleUserMs = 60_000;

interface SharedLog {
  readonly name: string;
  readonly machine: Pick<StreamMachine, "producerSizes">;
  readonly replica: { unloadProducers(): boolean } | undefined;
}

interface User {
  /** The loaded streams, least recently used first. */
  readonly loaded: Set<Holding>;
  readonly reloads: TokenBucket;
  usedAtMs: number;
  batches: number;
}

interface Holding {
  readonly log: SharedLog;
  user: User;
  batches: number;
  /** Appends of users that have no outcome yet. */
  appends: number;
  /** The batches that the next load reads. 0 unless the stream was unloaded for its user's share. */
  reloadBatches: number;
}

export class ProducerShares {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #users = new RecentValues<User>(rememberedMax, ({ batches }) => batches > 0);
  readonly #holdings = new WeakMap<SharedLog, Holding>();
  /** Least recently used first. */
  readonly #loaded = new Set<Holding>();
  readonly #begun = new RecentValues<{ count: number; readonly endMs: number }>(rememberedMax);
  #batches = 0;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** @param append Called at once. If it gets a rejection, it must store nothing. */
  async admit(
    log: SharedLog,
    user: AppendingUser,
    { producer }: AppendOptions,
    append: (rejection?: TailraceError) => Promise<AppendResult>,
  ): Promise<AppendResult> {
    const holding = this.#use(log, user.name);
    const notNow = this.#whyNotNow(holding);
    if (notNow) return await append(notNow);
    const begun = user.isMember && producer?.sequence === 0 ? this.#begunBy(user, log, producer.id) : undefined;
    const isOver = begun !== undefined && ++begun.count > memberMax.value;
    let isStored = false;
    holding.appends += 1;
    try {
      const result = await append(isOver ? tooManyBegun(log.name) : undefined);
      isStored = !result.duplicate;
      return result;
    } finally {
      if (begun && !isStored) begun.count -= 1;
      holding.appends -= 1;
      this.#count(holding);
      this.#makeRoom(holding);
    }
  }

  /** Called when the producers of a stream may have changed, also by a write that is no user's append. */
  changed(log: SharedLog): void {
    const holding = this.#holdings.get(log);
    if (holding !== undefined && this.#count(holding) > 0) this.#makeRoom(holding);
  }

  /** Makes the stream the user's most recent one. */
  #use(log: SharedLog, name: string): Holding {
    const nowMs = this.#clock.monotonicMs();
    let user = this.#users.get(name);
    if (user === undefined) {
      this.#users.sweep(
        (each) => each.batches === 0 && nowMs - each.usedAtMs > idleUserMs && each.reloads.isFull(nowMs),
      );
      user = { loaded: new Set(), reloads: new TokenBucket(reloadsMaxPerS, nowMs), usedAtMs: nowMs, batches: 0 };
      this.#users.set(name, user);
    }
    user.usedAtMs = nowMs;
    const holding = this.#holdings.get(log) ?? { log, user, batches: 0, appends: 0, reloadBatches: 0 };
    this.#holdings.set(log, holding);
    this.#count(holding, 0);
    if (holding.user !== user) holding.reloadBatches = 0;
    holding.user = user;
    this.#count(holding);
    return holding;
  }

  #whyNotNow(holding: Holding): TailraceError | undefined {
    const { user, log, reloadBatches } = holding;
    // Streams can't unload while their appends overlap.
    let busyBatches = 0;
    if (user.batches > userProducersMax.value) {
      for (const other of user.loaded) if (other !== holding && other.appends > 0) busyBatches += other.batches;
    }
    if (busyBatches > userProducersMax.value) return tooManyLoaded(log.name, retryAfterMs);
    const waitMs = reloadBatches === 0 ? 0 : user.reloads.take(reloadBatches, this.#clock.monotonicMs());
    if (waitMs > 0) return tooManyLoaded(log.name, waitMs);
    holding.reloadBatches = 0;
    return undefined;
  }

  #begunBy(user: AppendingUser, log: SharedLog, id: Uint8Array): { count: number } {
    const nowMs = this.#clock.monotonicMs();
    const windowMs = isThrowawayId(id) ? throwawayWindowMs : producerMemory.forgetAfterMs;
    const key = `${windowMs} ${log.name} ${user.name}`;
    const known = this.#begun.get(key);
    if (known !== undefined && nowMs < known.endMs) return known;
    const begun = { count: 0, endMs: nowMs + windowMs };
    this.#begun.sweep(({ endMs }) => endMs <= nowMs);
    this.#begun.set(key, begun);
    return begun;
  }

  /** Returns the change. */
  #count(holding: Holding, batches = holding.log.machine.producerSizes?.kept ?? 0): number {
    const change = batches - holding.batches;
    holding.batches = batches;
    holding.user.batches += change;
    this.#batches += change;
    for (const loaded of [this.#loaded, holding.user.loaded]) {
      if (batches === 0) loaded.delete(holding);
      else loaded.add(holding);
    }
    return change;
  }

  #makeRoom(current: Holding): void {
    const { user } = current;
    for (const other of user.loaded) {
      if (user.batches - current.batches <= userProducersMax.value) break;
      const { logged = 0 } = other.log.machine.producerSizes ?? {};
      if (other !== current && other.log.replica?.unloadProducers()) other.reloadBatches = logged;
    }
    for (const other of this.#loaded) {
      if (this.#batches <= allUsersMax) break;
      if (other !== current) other.log.replica?.unloadProducers();
    }
  }
}

function tooManyLoaded(stream: string, waitMs: number): TailraceError {
  const facts = { stream, retryAfterMs: waitMs, fate: "nothing_written" } as const;
  const hint = `Try again in ${waitMs} ms. Use each producer id for many batches`;
  return limitExceeded(`Cannot append to stream "${stream}" now`, userProducersMax, hint, facts);
}

function tooManyBegun(stream: string): TailraceError {
  const hint = "Continue with a producer that the stream knows, or append without one";
  const facts = { stream, fate: "nothing_written" } as const;
  return limitExceeded(`Cannot begin another producer in stream "${stream}"`, memberMax, hint, facts);
}
