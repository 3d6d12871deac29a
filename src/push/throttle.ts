/**
 * Decides how much a subscription sends, and which failures count against a record. It has no clock or socket: times and
 * jitter are arguments.
 *
 * A *rejection* (429, or a gateway's error) may mean overload, an outage or a bad record. The other records tell which:
 * - It lowers the limit on requests by one, and successes raise it. So the limit stays near the endpoint's capacity.
 * - If no other request is in flight, it begins an outage, in which single probes follow growing pauses.
 * - Its records become *suspects*. After a gateway's error, a suspect gets a *strike* if the next untried record that is
 *   sent succeeds. It is *bad* once it has more strikes than the share of rejected untried records can explain.
 * - Its `Retry-After` pauses the subscription, unless a suspect has caused it outside a probe.
 * @module
 */

import { isUnavailable } from "../model/unavailable-status.ts";
import type { PostOutcome } from "./types.ts";

const backoffMinMs = 5_000;
const backoffMaxMs = 3_600_000;
/** Jitter shortens a delay by up to this fraction. */
const jitterMax = 0.1;
/** The first pause of an outage is short, because the cause may be a rate limit. */
const pauseMinMs = 10;
/** A success keeps this part of the pause level, so that a rate limit is not searched from the start each time. */
const levelKept = 0.75;
/** Limits the pause to a second, which is the cost of each record in a run of bad ones. */
const levelMax = 10;
/** Limit on the pause between probes with suspects. */
const repeatPauseMaxMs = 60_000;
/** The delay of a suspect doubles between these. */
const suspectDelayMinMs = 100;
const suspectDelayMaxMs = 15_000;
/** A strike undoes this many doublings of the delay. */
const doublingsPerStrike = 4;
/** Limit on the remembered suspects. The oldest becomes an untried record again. */
const suspectsMax = 10_000;
/** A record's first rejections lower the limit. Later ones say more about the record than about the load. */
const loadRejectionsMax = 2;
/** A batch is split after this many rejections, or this many rejected probes. Earlier, that would add to an overload. */
const sharedRejectionsMax = 4;
const sharedProbesMax = 6;
/** The accepted probability that a good record is charged a delivery. */
const mistakeChance = 1e-6;
/** The weight of one request in the share of rejections, and so the least share that can be assumed. */
const shareWeight = 0.03;
/** Growth speeds up with each success in a row. After this many, each success allows one more request. */
const fullGrowthStreak = 50;
/** A slow response shows that the path is nearly full, so it raises the limit by at most this much. */
const slowGrowth = 0.05;
/** Exceeding the capacity costs a `Retry-After`, so the limit stays for this many times as long, up to `holdMaxMs`. */
const holdFactor = 20;
const holdMaxMs = 300_000;

/**
 * The meaning of a request's outcome.
 * - `failed`: the records may be the cause, so the delivery counts.
 * - `outage`: the endpoint is down or overloaded. Counting would empty the backlog into the dead letters.
 * - `gone`: the endpoint wants no more requests.
 */
export type Verdict = "delivered" | "failed" | "outage" | "gone";

export interface Judgement {
  readonly verdict: Verdict;
  /** How long the request's records wait. */
  readonly delayMs: number;
}

export interface EndedRequest {
  readonly streamId: number;
  readonly records: readonly { readonly offset: number; readonly deliveries: number }[];
  readonly outcome: PostOutcome;
  readonly isProbe: boolean;
  /** It has taken more than half of the timeout. */
  readonly isSlow: boolean;
  /** The requests in flight, with this one. */
  readonly inFlight: number;
  readonly sentAtMs: number;
  readonly nowMs: number;
  /** From 0 to 1. */
  readonly jitter: number;
}

export interface ThrottleSettings {
  readonly concurrency: number;
  readonly countUnavailable: boolean;
}

/** The endpoint takes no records, so the subscription sends only probes. */
export interface Outage {
  probeAtMs: number;
  /** Until then, only untried records are probes. So a bad record's long backoff holds up no new record. */
  repeatAtMs: number;
  /** The rejections of suspects. */
  repeats: number;
  failedConnections: number;
  /** Until then, not even a success ends the outage. */
  lastsUntilMs: number;
  /** The rejections of one `Retry-After` lower the limit no further: a rate limit rejects all requests at once. */
  readonly limitMin: number;
  splitsBatches: boolean;
}

export interface Suspect {
  /** Without those as a probe. */
  rejections: number;
  strikes: number;
  /** Its last rejection has become a strike. */
  isStruck: boolean;
  /** Its deliveries count. That needs no further successes, which a group full of suspects could not supply. */
  isBad: boolean;
  /** It shares no request with other records. */
  isAlone: boolean;
}

export class Throttle {
  #limit = Number.POSITIVE_INFINITY;
  #outage: Outage | undefined;
  /** The successes since the last rejection. */
  #streak = fullGrowthStreak;
  #growsAtMs = 0;
  /** The pause between probes grows with the square of this: slowly enough to get past a run of bad records. */
  #pauseLevel = 0;
  /** A moving average over the requests with untried records. */
  #rejectedShare = 0;
  readonly #suspects = new Map<string, Suspect>();
  /** The suspects that wait for the outcome of an untried record, and since when. */
  readonly #undecided = new Map<Suspect, number>();

  /** Lowers the subscription's concurrency. At least 1. */
  get requestLimit(): number {
    return Math.floor(this.#limit);
  }

  get outage(): Readonly<Outage> | undefined {
    return this.#outage;
  }

  suspect(streamId: number, offset: number): Readonly<Suspect> | undefined {
    return this.#suspects.size === 0 ? undefined : this.#suspects.get(keyOf(streamId, offset));
  }

  /** Returns true if one of the records was a suspect. */
  forget({ streamId, records }: Pick<EndedRequest, "streamId" | "records">): boolean {
    const { size } = this.#suspects;
    if (size > 0) for (const { offset } of records) this.#suspects.delete(keyOf(streamId, offset));
    return this.#suspects.size < size;
  }

  /** Learns from a request, and decides what becomes of its records. */
  judge(request: EndedRequest, { concurrency, countUnavailable }: ThrottleSettings): Judgement {
    const { outcome, isProbe, isSlow, inFlight } = request;
    this.#limit = Math.min(this.#limit, concurrency);
    if (outcome.kind === "unreachable") return this.#onUnreachable(request);
    if (outcome.kind === "response") {
      const { status } = outcome;
      if (status >= 200 && status < 300) return this.#onSuccess(request);
      if (status === 410) return { verdict: "gone", delayMs: 0 };
      if (status === 429) return this.#onRejection(request, false);
      if (!isUnavailable(status)) this.#grow(request);
      else if (countUnavailable) this.#shrink();
      else if (!this.#isBad(request)) return this.#onRejection(request, true);
    } else if (isSlow && inFlight > 1) {
      // Requests that share a slow link may all time out, although each would succeed alone.
      this.#limit = Math.min(this.#limit, inFlight / 2);
    }
    if (isProbe) this.#endOutage(request);
    return failure(request);
  }

  #onUnreachable({ isProbe, nowMs, jitter }: EndedRequest): Judgement {
    const outage = this.#beginOutage();
    if (isProbe || outage.failedConnections === 0) outage.failedConnections++;
    outage.splitsBatches = true;
    extend(outage, nowMs + jittered(backoffMinMs * 2 ** (outage.failedConnections - 1), jitter));
    this.#undecided.clear();
    return { verdict: "outage", delayMs: 0 };
  }

  #onSuccess(request: EndedRequest): Judgement {
    const isUntried = !this.forget(request);
    if (isUntried) this.#rejectedShare *= 1 - shareWeight;
    for (const [suspect, sinceMs] of this.#undecided) {
      // An endpoint that shuts down still finishes its earlier requests.
      if (request.sentAtMs < sinceMs) break;
      suspect.strikes += Number(isUntried);
      suspect.isStruck = isUntried;
      this.#undecided.delete(suspect);
    }
    this.#pauseLevel *= levelKept;
    this.#endOutage(request);
    this.#grow(request);
    return { verdict: "delivered", delayMs: 0 };
  }

  #isBad({ streamId, records: [record, ...others] }: EndedRequest): boolean {
    const suspect = record && this.#suspects.get(keyOf(streamId, record.offset));
    if (suspect === undefined || others.length > 0) return false;
    const chance = Math.max(this.#rejectedShare, shareWeight) ** suspect.strikes;
    suspect.isBad ||= suspect.isStruck && this.#outage === undefined && chance < mistakeChance;
    return suspect.isBad;
  }

  /** @param mayCount Whether a record can be the cause. */
  #onRejection(request: EndedRequest, mayCount: boolean): Judgement {
    const { streamId, records, isProbe, inFlight, nowMs, jitter } = request;
    const isUntried = records.every(({ offset }) => this.suspect(streamId, offset) === undefined);
    const suspects = records.map(({ offset }) => this.#remember(keyOf(streamId, offset)));
    const single = suspects.length === 1 ? suspects[0] : undefined;
    // Strikes say nothing about this rejection unless the endpoint has worked since the previous one.
    const strikes = single?.isStruck ? single.strikes : 0;
    const askedMs = retryAfterMs(request);
    for (const suspect of suspects) {
      suspect.rejections += Number(!isProbe);
      suspect.isStruck = false;
      suspect.isAlone ||= mayCount && suspect.rejections >= sharedRejectionsMax;
    }
    if (isUntried) {
      this.#rejectedShare += (1 - this.#rejectedShare) * shareWeight;
      this.#undecided.clear();
    }
    if (askedMs > 0 && (isUntried || isProbe)) {
      // A hold that has not prevented this outage ends.
      const holdMs = nowMs < this.#growsAtMs ? 0 : Math.min(askedMs * holdFactor, holdMaxMs);
      if (this.#outage === undefined) this.#growsAtMs = nowMs + holdMs;
      extend(this.#beginOutage(), nowMs + askedMs);
    }
    // A success after a `Retry-After` is no evidence, unless the suspect has failed after such a pause.
    const isComparable = mayCount && (isProbe || nowMs >= (this.#outage?.lastsUntilMs ?? 0));
    if (single !== undefined && isComparable && !this.#undecided.has(single)) this.#undecided.set(single, nowMs);
    if (isProbe || (inFlight === 1 && strikes === 0)) this.#pause(request, { isUntried, mayCount });
    if (isProbe) return { verdict: "outage", delayMs: 0 };

    const rejections = Math.max(...suspects.map((suspect) => suspect.rejections));
    if (rejections <= loadRejectionsMax) this.#shrink(askedMs > 0 ? this.#outage?.limitMin : 1);
    // Bad records give back what they took, or many of them would keep the limit at 1.
    else if (strikes === loadRejectionsMax) this.#limit += loadRejectionsMax;
    // Retries that yield strikes stay quick, so that bad records are charged before they fill their group.
    const doublings = Math.max(rejections - 1 - doublingsPerStrike * (single?.strikes ?? 0), 0);
    const delayMs = Math.min(suspectDelayMinMs * 2 ** doublings, suspectDelayMaxMs);
    return { verdict: "outage", delayMs: Math.max(jittered(delayMs, jitter), askedMs) };
  }

  #pause({ nowMs, jitter }: EndedRequest, { isUntried, mayCount }: { isUntried: boolean; mayCount: boolean }): void {
    const outage = this.#beginOutage();
    // After a suspect that may be bad, an untried record follows at once, so that it meets the same conditions.
    if (isUntried || !mayCount) {
      this.#pauseLevel = Math.min(this.#pauseLevel + 1, levelMax);
      outage.probeAtMs = Math.max(outage.probeAtMs, nowMs + jittered(pauseMinMs * this.#pauseLevel ** 2, jitter));
    }
    if (!isUntried) {
      outage.repeatAtMs = nowMs + jittered(Math.min(pauseMinMs * 2 ** ++outage.repeats, repeatPauseMaxMs), jitter);
    }
    outage.splitsBatches = mayCount && outage.repeats >= sharedProbesMax;
  }

  #beginOutage(): Outage {
    const limitMin = Math.max(this.#limit / 2, 1);
    this.#outage ??= {
      probeAtMs: 0,
      repeatAtMs: 0,
      repeats: 0,
      failedConnections: 0,
      lastsUntilMs: 0,
      limitMin,
      splitsBatches: false,
    };
    return this.#outage;
  }

  #endOutage({ nowMs }: EndedRequest): void {
    if (nowMs >= (this.#outage?.lastsUntilMs ?? 0)) this.#outage = undefined;
  }

  #shrink(limitMin = 1): void {
    this.#limit = Math.max(this.#limit - 1, limitMin);
    this.#streak = 0;
  }

  #grow({ isSlow, nowMs }: EndedRequest): void {
    if (nowMs >= this.#growsAtMs) this.#limit += Math.min(++this.#streak / fullGrowthStreak, isSlow ? slowGrowth : 1);
  }

  #remember(key: string): Suspect {
    const suspect = this.#suspects.get(key) ?? {
      rejections: 0,
      strikes: 0,
      isStruck: false,
      isBad: false,
      isAlone: false,
    };
    this.#suspects.set(key, suspect);
    if (this.#suspects.size > suspectsMax) {
      const [oldest = key] = this.#suspects.keys();
      this.#suspects.delete(oldest);
    }
    return suspect;
  }
}

function failure(request: EndedRequest): Judgement {
  const failures = Math.max(...request.records.map(({ deliveries }) => deliveries));
  const backoffMs = jittered(backoffMinMs * 2 ** (failures - 1), request.jitter);
  return { verdict: "failed", delayMs: Math.max(backoffMs, retryAfterMs(request)) };
}

function extend(outage: Outage, untilMs: number): void {
  outage.lastsUntilMs = Math.max(outage.lastsUntilMs, untilMs);
  outage.probeAtMs = Math.max(outage.probeAtMs, untilMs);
}

function retryAfterMs({ outcome }: EndedRequest): number {
  return outcome.kind === "response" ? Math.ceil(Math.min(outcome.retryAfterMs ?? 0, backoffMaxMs)) : 0;
}

function jittered(delayMs: number, jitter: number): number {
  return Math.ceil(Math.min(delayMs, backoffMaxMs) * (1 - jitter * jitterMax));
}

function keyOf(streamId: number, offset: number): string {
  return `${streamId}/${offset}`;
}
