/**
 * Runs the processes of one simulation in virtual time.
 * - Every timer, disk result and delivery is an event of one process. All microtasks finish before the next event, so
 *   `current` tells whose code is running.
 * - The loop never returns to the runtime's event loop. So code that waits for the real machine hangs in every run,
 *   instead of making runs differ.
 * @module
 */
import { createRequire } from "node:module";
import { crc32 } from "node:zlib";
import { assert } from "../../base/assert.ts";
import type { EventLoop, Timer } from "../../host/clock.ts";
import { iterationEndQueue } from "../../host/iteration-end.ts";
import { SimRandom } from "../common/random.ts";
import { Timeline } from "../common/timeline.ts";
import type { Tally } from "../storage/disk.ts";
import type { Phase, SlowCpu } from "./slow-cpu.ts";

const { drainMicrotasks } = createRequire(import.meta.url)("bun:jsc") as { drainMicrotasks(): void };

const startMicros = 1_800_000_000_000_000;
/** More events than this within a millisecond mean that some code spins. */
const eventsPerMsMax = 200_000;

export class World {
  readonly timeline = new Timeline();
  readonly tally: Tally = new Map();
  /** The faults and the operator's commands. */
  readonly story: string[] = [];
  /** Runs the clients, the faults and the operator. It never fails. */
  readonly app: Process;
  current: Process;
  /** Time that has passed without any event. The nodes' clocks include it, and the timeline doesn't. */
  skippedMs = 0;
  /** Set from shortly before a skip until after it. */
  isSkipping = false;
  failure: Error | undefined;
  /** A checksum of all writes to sockets and disks, with their times. */
  fingerprint = 0;
  /** How long an iteration of an event loop takes. Longer iterations collect more messages. */
  readonly iterationMs: number;
  readonly trace: ((line: string) => void) | undefined;
  readonly #seed: number;

  constructor(seed: number, trace?: (line: string) => void) {
    this.#seed = seed;
    this.trace = trace && ((line) => trace(`${this.#time} ${line}`));
    this.iterationMs = this.randomFor("turns").pick([0.01, 0.1, 1]);
    this.app = new Process(this, "app");
    this.current = this.app;
  }

  get nowMs(): number {
    return this.timeline.nowMs;
  }

  /** The time since the run began, as a right clock shows it. */
  get wallMs(): number {
    return this.nowMs + this.skippedMs;
  }

  get #time(): string {
    return `${(this.nowMs / 1000).toFixed(3).padStart(8)} s `;
  }

  /** A generator that doesn't depend on the draws for other purposes. So a run stays similar when it is shrunk. */
  randomFor(purpose: string): SimRandom {
    return SimRandom.of(this.#seed, crc32(purpose));
  }

  tell(line: string): void {
    this.trace?.(line);
    const isRepeated = this.story.slice(-2).some((earlier) => earlier.endsWith(line));
    if (!isRepeated && this.failure === undefined) this.story.push(`${this.#time} ${line}`);
  }

  count(event: string): void {
    this.tally.set(event, (this.tally.get(event) ?? 0) + 1);
  }

  wrote(bytes: Uint8Array): void {
    this.fingerprint = crc32(bytes, (this.fingerprint ^ Math.floor(this.nowMs * 1000)) >>> 0);
  }

  readonly fail = (error: unknown): void => {
    this.failure ??= error instanceof Error ? error : new Error(String(error));
  };

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.app.after(ms, resolve));
  }

  /** Runs `work` as the application, until it has ended or the run has failed. Call it outside any microtask. */
  run(work: () => Promise<void>): void {
    let isDone = false;
    this.app.post(() => {
      work().then(() => {
        isDone = true;
      }, this.fail);
    });
    for (let events = 0, sinceMs = 0; !isDone && this.failure === undefined; events++) {
      if (this.nowMs > sinceMs + 1) [events, sinceMs] = [0, this.nowMs];
      if (events > eventsPerMsMax) this.fail(`${this.current.name} spins without a pause`);
      else if (!this.timeline.step()) this.fail("no event is scheduled, but the run has not ended");
    }
  }
}

export class Process implements EventLoop {
  readonly name: string;
  readonly atIterationEnd = iterationEndQueue((work) => this.nextIteration(work));
  isAlive = true;
  /** How far the machine's wall clock is off. */
  skewMs: () => number = () => 0;
  /** Called before the process writes to a socket. */
  beforeWrite: (() => void) | undefined;
  /** Without it, code takes no time. */
  cpu: SlowCpu | undefined;
  readonly #world: World;
  /** The events that wait while the process is paused. */
  #backlog: { readonly timers: (() => void)[]; readonly others: (() => void)[] } | undefined;

  constructor(world: World, name: string) {
    this.#world = world;
    this.name = name;
  }

  // These are spread into other objects, and passed as functions.
  readonly nowMicros = (): number => startMicros + Math.floor(this.monotonicMs() + this.skewMs()) * 1000;
  readonly monotonicMs = (): number => this.#world.wallMs + (this.cpu?.spentMs ?? 0);
  readonly after = (delayMs: number, wake: () => void): Timer => {
    let isCanceled = false;
    const fire = () => {
      if (isCanceled) return;
      if (this.#backlog) this.#backlog.timers.push(fire);
      else this.#handleIn("timers", () => isCanceled || wake());
    };
    // Runtimes round a delay up to a millisecond.
    this.#world.timeline.after(Math.max(delayMs, 1) + (this.cpu?.spentMs ?? 0), fire);
    return {
      cancel: () => {
        isCanceled = true;
      },
    };
  };

  nextIteration(work: () => void): void {
    if (this.cpu) this.#handleIn("immediates", work);
    else this.#world.timeline.after(this.#world.iterationMs, () => this.handle(work));
  }

  /** Runs `work` in this process, after the events that are already due. */
  post(work: () => void): void {
    this.#world.timeline.after(0, () => this.handle(work));
  }

  /** Runs `work` and its microtasks. Only an event of the timeline may call it. */
  readonly handle = (work: () => void): void => this.#handleIn("input", work);

  #handleIn(phase: Phase, work: () => void): void {
    if (this.cpu) this.cpu.enqueue(phase, () => this.#run(work));
    else this.#run(work);
  }

  #run(work: () => void): void {
    if (!this.isAlive) return;
    if (this.#backlog) return void this.#backlog.others.push(work);
    this.#world.current = this;
    try {
      work();
    } catch (error) {
      this.#world.fail(error);
    }
    drainMicrotasks();
  }

  /** Runs `work` in this process, and resolves in the application. It never settles if this process ends first. */
  call<T>(work: () => Promise<T>): Promise<T> {
    const { app } = this.#world;
    return new Promise((resolve, reject) => {
      this.post(() => {
        work().then(
          (value) => app.post(() => resolve(value)),
          (error) => app.post(() => reject(error)),
        );
      });
    });
  }

  /** State that processes share by mistake shows up here. */
  uses(what: string): void {
    const { current } = this.#world;
    if (current !== this) assert(false, `${current.name} uses ${what} of ${this.name}`);
  }

  pause(): void {
    this.#backlog ??= { timers: [], others: [] };
  }

  /** As in a real event loop, the overdue timers run before the input that has arrived meanwhile. */
  resume(): void {
    const { timers = [], others = [] } = this.#backlog ?? {};
    const { timeline } = this.#world;
    // Input that is due at this very moment must not overtake the backlog.
    timeline.after(0, () => {
      this.#backlog = undefined;
      for (const fire of timers) fire();
      for (const work of others) this.handle(work);
    });
  }
}
