/**
 * Periodically probes the seeds and the *hints*: addresses learned from other nodes. Probes run independently, so an
 * address that doesn't answer doesn't delay the others.
 * @module
 */
import { every } from "../base/every.ts";
import type { Clock, Timer } from "../host/clock.ts";

export interface ProberOptions {
  /** Resolves the seeds to their current addresses. Never rejects. */
  readonly seeds: () => Promise<readonly string[]>;
  readonly clock: Clock;
  /** The current interval between rounds. */
  readonly intervalMs: () => number;
  /** Sends a handshake and handles the response. Resolves with false if no peer answers. Never rejects. */
  readonly probe: (address: string) => Promise<boolean>;
  /** Called before each round, and when `hasProbedSeeds` becomes true. */
  readonly onRound: () => void;
}

const hintsMax = 256;
/** A hint is dropped after this many unanswered probes in a row. */
const failuresMax = 10;

export class Prober {
  readonly #options: ProberOptions;
  /** The hints, each with its number of unanswered probes in a row. */
  readonly #hints = new Map<string, number>();
  /** Running probes, by address. */
  readonly #probes = new Map<string, Promise<void>>();
  #timer: Timer | undefined;
  #roundBeginMs = 0;
  #isStopped = false;
  #hasProbedSeeds = false;

  constructor(options: ProberOptions) {
    this.#options = options;
  }

  /** Whether the first probe of every seed has ended, with or without an answer. */
  get hasProbedSeeds(): boolean {
    return this.#hasProbedSeeds;
  }

  /** Begins a round now. A later call cuts the current pause short. */
  start(): void {
    this.#timer?.cancel();
    const { clock, intervalMs } = this.#options;
    const leftMs = () => Math.max(intervalMs() - (clock.monotonicMs() - this.#roundBeginMs), 0);
    this.#timer = every(clock, leftMs, () => this.#round(), { startsNow: true });
  }

  /** Probes an address immediately, and in every later round. */
  hint(address: string): void {
    if (this.#isStopped || this.#hints.has(address) || this.#hints.size >= hintsMax) return;
    this.#hints.set(address, 0);
    void this.#probe(address);
  }

  /** Stops probing all hints but those in `except`. */
  forgetHints(except: Pick<ReadonlySet<string>, "has">): void {
    for (const address of [...this.#hints.keys()]) if (!except.has(address)) this.#hints.delete(address);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  async #round(): Promise<void> {
    const { seeds, onRound, clock } = this.#options;
    this.#roundBeginMs = clock.monotonicMs();
    onRound();
    const addresses = await seeds();
    if (this.#isStopped) return;
    const probes = [...new Set([...addresses, ...this.#hints.keys()])].map((address) => this.#probe(address));
    if (!this.#hasProbedSeeds) {
      void Promise.all(probes).then(() => {
        this.#hasProbedSeeds = true;
        if (!this.#isStopped) onRound();
      });
    }
  }

  #probe(address: string): Promise<void> {
    const running = this.#probes.get(address);
    if (running) return running;
    const probe = this.#probeOnce(address).finally(() => this.#probes.delete(address));
    this.#probes.set(address, probe);
    return probe;
  }

  async #probeOnce(address: string): Promise<void> {
    const isAnswered = await this.#options.probe(address);
    const failures = this.#hints.get(address);
    if (failures === undefined) return;
    if (isAnswered) this.#hints.set(address, 0);
    else if (failures + 1 < failuresMax) this.#hints.set(address, failures + 1);
    else this.#hints.delete(address);
  }
}
