/**
 * The time on which a majority of the voters agrees. Expiry and retention use it, so that one wrong clock deletes nothing.
 * - The time is an interval. A majority of the clocks has reached its start, and a majority hasn't passed its end. If all
 *   of an odd number of voters respond, both are the median, give or take a round trip.
 * - Data is deleted by the start of the interval, and stamped with its end.
 * - Other clocks are kept as offsets from the monotonic clock, so this node's wall clock is only one vote.
 * A standalone node trusts its own clock.
 * @module
 */
import { clockToleranceMicros } from "../base/clock-tolerance.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { Notice } from "../model/notice.ts";

export interface AgreedTime {
  readonly earliestMicros: number;
  readonly latestMicros: number;
}

/** The voters of the cluster. */
export interface VoterClocks {
  readonly self: string;
  voters(): readonly string[];
  /** Reads another node's clock: 0 if its version doesn't report it, undefined if it doesn't respond. Never rejects. */
  ask(node: string): Promise<number | undefined>;
}

export interface AgreedClockOptions {
  readonly clock: Clock;
  readonly isStandalone: boolean;
  readonly warn: (text: string) => void;
}

/** Bounds for a wall clock minus this node's monotonic clock, in microseconds. */
interface Offset {
  readonly low: number;
  readonly high: number;
}

const askEveryMs = 2_000;
/** Until a majority has responded, retention and expiry wait, so the voters are asked more often. */
const askAgainMs = 250;
const readingMaxAgeMs = 30_000;
/** This node's clock counts as right within this distance of the agreed time. A larger step counts as a jump. */
const slackMicros = 1e6;
/** The append times that two nodes assign at the same moment differ by at most this much. */
export const appendTimeSpreadMicros = 2 * slackMicros;

export class AgreedClock {
  readonly #options: AgreedClockOptions;
  #cluster: VoterClocks | undefined;
  /** An undefined offset stands for a node that doesn't report its clock. It counts as agreeing with this node. */
  readonly #readings = new Map<string, { readonly atMs: number; readonly offset: Offset | undefined }>();
  readonly #asking = new Set<string>();
  /** This node's offset when `#agreed` was computed. */
  #own = 0;
  #agreed: Offset | undefined;
  /**
   * The clock at the end of the interval, for append times. It outlasts a disagreement, because a node that was right a
   * moment ago is still the best guess.
   */
  #stamping: Offset | undefined;
  #problem: "disagreement" | "own clock" | undefined;
  #timer: Timer | undefined;

  constructor(options: AgreedClockOptions) {
    this.#options = options;
  }

  /** Starts to ask the voters. Until then, the time in a cluster is unknown. */
  follow(cluster: VoterClocks): void {
    this.#cluster = cluster;
    this.#askAll(cluster);
  }

  stop(): void {
    this.#timer?.cancel();
    this.#cluster = undefined;
  }

  /** Undefined if no majority has responded, or if its clocks differ by more than a minute. */
  now(): AgreedTime | undefined {
    const { clock, isStandalone } = this.#options;
    const ownMicros = clock.nowMicros();
    if (isStandalone) return { earliestMicros: ownMicros, latestMicros: ownMicros };
    const baseMicros = this.#checkedBase(ownMicros);
    const agreed = this.#agreed;
    return agreed && { earliestMicros: baseMicros + agreed.low, latestMicros: baseMicros + agreed.high };
  }

  /** The time for a new batch: this node's clock, unless the voters outvote it. */
  readonly correctedMicros = (): number => {
    const ownMicros = this.#options.clock.nowMicros();
    if (this.#stamping === undefined) return ownMicros;
    const baseMicros = this.#checkedBase(ownMicros);
    const { low, high } = this.#stamping;
    const own = ownMicros - baseMicros;
    // rule wrong-clock-stamps-nothing: retention would delete the records of a leader whose clock is slow
    if (own < low - slackMicros || own > high + slackMicros) return baseMicros + Math.round((low + high) / 2);
    return ownMicros;
  };

  /** How far this node's clock is ahead of the agreed time. Undefined if that is unknown. */
  get offsetMicros(): number | undefined {
    if (this.#options.isStandalone) return 0;
    const agreed = this.#agreed;
    return agreed && this.#own - Math.min(Math.max(this.#own, agreed.low), agreed.high);
  }

  notices(): Notice[] {
    const { offsetMicros } = this;
    if (this.#problem === "disagreement") {
      const what = "expiry and retention by age are paused, because no majority of the voters' clocks agrees";
      const todo = "Set the clocks, or start the voters that are down";
      return [{ kind: "clocks_disagree", severity: "warning", what, todo }];
    }
    if (this.#problem === undefined || offsetMicros === undefined) return [];
    const what = `the clock is ${distanceWords(offsetMicros)} the majority of the voters`;
    const todo = "Set the clock: tokens and certificates depend on it";
    return [{ kind: "clock_differs", severity: "warning", what, todo }];
  }

  /** Returns the monotonic time. If the wall clock has jumped, the machine may have slept, and all readings are stale. */
  #checkedBase(ownMicros: number): number {
    const baseMicros = this.#monotonicMicros();
    if (this.#cluster !== undefined && Math.abs(ownMicros - baseMicros - this.#own) > slackMicros) {
      this.#readings.clear();
      this.#askAll(this.#cluster);
    }
    return baseMicros;
  }

  #askAll(cluster: VoterClocks): void {
    for (const node of cluster.voters()) {
      if (node !== cluster.self && !this.#asking.has(node)) void this.#ask(cluster, node);
    }
    this.#update(cluster);
    this.#timer?.cancel();
    const isWaiting = this.#agreed === undefined && this.#problem !== "disagreement";
    this.#timer = this.#options.clock.after(isWaiting ? askAgainMs : askEveryMs, () => this.#askAll(cluster));
  }

  async #ask(cluster: VoterClocks, node: string): Promise<void> {
    this.#asking.add(node);
    const sentMicros = this.#monotonicMicros();
    const micros = await cluster.ask(node);
    this.#asking.delete(node);
    if (micros === undefined || this.#cluster === undefined) return;
    const receivedMicros = this.#monotonicMicros();
    const offset = micros === 0 ? undefined : { low: micros - receivedMicros, high: micros - sentMicros };
    this.#readings.set(node, { atMs: receivedMicros / 1000, offset });
    this.#update(cluster);
  }

  #update(cluster: VoterClocks): void {
    const { clock } = this.#options;
    const voters = [...new Set(cluster.voters())];
    const oldestMs = clock.monotonicMs() - readingMaxAgeMs;
    for (const [node, { atMs }] of this.#readings) if (atMs < oldestMs) this.#readings.delete(node);
    this.#own = clock.nowMicros() - this.#monotonicMicros();
    const own = { low: this.#own, high: this.#own };
    const known = voters.filter((node) => node === cluster.self || this.#readings.has(node));
    const offsets = known.map((node) => this.#readings.get(node)?.offset ?? own);
    // rule majority-of-clocks: otherwise one wrong clock would delete everything
    const majority = (voters.length >> 1) + 1;
    const low = offsets.map((offset) => offset.low).sort((a, b) => b - a)[majority - 1];
    const high = offsets.map((offset) => offset.high).sort((a, b) => a - b)[majority - 1];
    this.#agreed = undefined;
    if (low === undefined || high === undefined) return;
    if (high - low <= clockToleranceMicros) {
      this.#agreed = { low, high };
      // With a voter down, this node's slow clock may be the start of the interval.
      this.#stamping = { low: offsets.map((offset) => offset.low).sort((a, b) => a - b)[majority - 1] ?? low, high };
    }
    this.#report(known, high - low);
  }

  /** Warns once for each problem. */
  #report(nodes: readonly string[], spreadMicros: number): void {
    const { offsetMicros } = this;
    const isOff = Math.abs(offsetMicros ?? 0) > clockToleranceMicros;
    const problem = offsetMicros === undefined ? "disagreement" : isOff ? "own clock" : undefined;
    if (problem === this.#problem) return;
    this.#problem = problem;
    if (offsetMicros === undefined) {
      this.#options.warn(
        `The clocks of the voters ${nodes.join(", ")} differ by ${Math.round(spreadMicros / 1e6)} s, and no majority ` +
          "agrees. Expiry and retention by age are paused. Set the clocks, or start the voters that are down",
      );
    } else if (isOff) {
      this.#options.warn(
        `This node's clock is ${distanceWords(offsetMicros)} the majority of the voters. Append times, expiry and retention use their ` +
          "time. Set the clock: tokens and certificates still depend on it",
      );
    }
  }

  #monotonicMicros(): number {
    return Math.round(this.#options.clock.monotonicMs() * 1000);
  }
}

function distanceWords(offsetMicros: number): string {
  return `${Math.round(Math.abs(offsetMicros) / 1e6)} s ${offsetMicros > 0 ? "ahead of" : "behind"}`;
}
