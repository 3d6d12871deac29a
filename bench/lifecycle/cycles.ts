/**
 * Runs cycles. A cycle is three appends to a new stream, one after the other, and the stream's expiry. The first append
 * creates the stream with an idle lifetime, and the third closes it. A cycle ends when a watch reports the deletion.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import { present } from "../../src/base/assert.ts";
import { withClient } from "../../src/cli/common/connection.ts";
import type { WatchResponse } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { type Appends, withAppends } from "./appends.ts";

/** With a shorter lifetime, a stream on a saturated cluster may expire before it has elected a leader. */
export const idleTtlS = 2;
const lateGoalS = idleTtlS / 10 + 2;
const appendsPerCycle = 3;
const appendsInFlight = 64;
/** No cycle begins while this many streams exist. Below `streams_max`, and enough for 1,200 cycles a second. */
const streamsMax = 4_000;
const pollMs = 20;
/** A run fails if no stream is deleted for this long. */
const stallMaxMs = 60_000;
/** A long run survives a few failed appends, and reports them. */
const failuresMax = 1_000;

export interface CyclesOptions {
  /** Of the streams' names. */
  readonly prefix: string;
  /** The run begins cycles until it reaches `count` or `durationMs`, then waits for their ends. */
  readonly count?: number;
  readonly durationMs?: number;
  /** Default: as fast as the nodes allow. */
  readonly perS?: number;
  /** Called at the end of each cycle. */
  readonly onCycle?: (progress: { readonly ended: number; readonly streams: number }) => void;
}

export interface Cycle {
  /** When the deletion was reported, since the start of the run. */
  readonly goneMs: number;
  /** From the end of the lifetime to the report. The lifetime counts from when the last append was sent. */
  readonly lateMs: number;
}

export interface CyclesResult {
  /** Excludes the cycles that failed. */
  readonly cycles: readonly Cycle[];
  readonly failures: readonly string[];
  readonly streamsPeak: number;
}

/** @throws {Error} if streams stop expiring, or too many appends fail. */
export async function runCycles(nodes: readonly ClusterNode[], options: CyclesOptions): Promise<CyclesResult> {
  const { url } = present(nodes[0], "there is a node");
  return await withAppends(nodes, (appends) =>
    withClient(url, async ({ streams }) => {
      const abort = new AbortController();
      const run = new CyclesRun(appends, options);
      try {
        const frames = streams.watch({ prefix: `${options.prefix}/` }, { signal: abort.signal });
        await Promise.race([run.follow(frames), run.load()]);
        return run;
      } finally {
        abort.abort();
      }
    }),
  );
}

class CyclesRun implements CyclesResult {
  readonly cycles: Cycle[] = [];
  readonly failures: string[] = [];
  streamsPeak = 0;
  readonly #appends: Appends;
  readonly #options: CyclesOptions;
  /** The cycles that have begun and not ended, by stream. Each resolves with the time of its last append. */
  readonly #open = new Map<string, Promise<number | undefined>>();
  #isWatching = false;
  #begun = 0;
  #beginMs = 0;

  constructor(appends: Appends, options: CyclesOptions) {
    this.#appends = appends;
    this.#options = options;
  }

  /** Ends a cycle for each deletion. Never resolves. */
  async follow(frames: AsyncIterable<WatchResponse>): Promise<never> {
    for await (const { changes, caughtUp } of frames) {
      this.#isWatching = caughtUp;
      for (const { name, deleted } of changes) if (deleted) void this.#end(name, this.#nowMs());
    }
    throw new Error("The watch has ended");
  }

  async load(): Promise<void> {
    while (!this.#isWatching) await sleep(pollMs);
    this.#beginMs = performance.now();
    await Promise.all(Array.from({ length: appendsInFlight }, () => this.#work()));
    await this.#untilFewerThan(1);
  }

  async #work(): Promise<void> {
    const { prefix, count = Infinity, durationMs = Infinity, perS = Infinity } = this.#options;
    while (this.#begun < count) {
      const number = this.#begun++;
      const waitMs = (1000 * number) / perS - this.#nowMs();
      if (waitMs > 0) await sleep(waitMs);
      await this.#untilFewerThan(streamsMax);
      if (this.#nowMs() >= durationMs) return;
      // Names of equal length keep the bytes per cycle constant.
      const stream = `${prefix}/${String(number).padStart(9, "0")}`;
      const written = this.#write(stream);
      this.#open.set(stream, written);
      this.streamsPeak = Math.max(this.streamsPeak, this.#open.size);
      if ((await written) === undefined) this.#open.delete(stream);
      if (this.failures.length > failuresMax) throw new Error(`Too many appends failed. ${this.failures[0]}`);
    }
  }

  /** Resolves with the time at which the last append was sent, or undefined if an append failed. */
  async #write(stream: string): Promise<number | undefined> {
    let sentMs = 0;
    try {
      for (let offset = 0; offset < appendsPerCycle; offset++) {
        sentMs = this.#nowMs();
        await this.#appends.send({ stream, ttlS: idleTtlS, offset, close: offset === appendsPerCycle - 1 });
      }
      return sentMs;
    } catch (error) {
      this.failures.push(String(error));
      return undefined;
    }
  }

  async #end(stream: string, goneMs: number): Promise<void> {
    // The deletion may be reported before the response to the last append arrives.
    const usedMs = await this.#open.get(stream);
    if (usedMs === undefined || !this.#open.delete(stream)) return;
    if (goneMs < usedMs) {
      this.failures.push(`"${stream}" expired during its first append, which created it again`);
      return;
    }
    this.cycles.push({ goneMs, lateMs: goneMs - usedMs - 1000 * idleTtlS });
    this.#options.onCycle?.({ ended: this.cycles.length, streams: this.#open.size });
  }

  async #untilFewerThan(streams: number): Promise<void> {
    while (this.#open.size >= streams) {
      if (this.#nowMs() - (this.cycles.at(-1)?.goneMs ?? 0) > stallMaxMs) {
        const [oldest] = this.#open.keys();
        throw new Error(`No stream has expired for ${stallMaxMs} ms. ${this.#open.size} are left, such as "${oldest}"`);
      }
      await sleep(pollMs);
    }
  }

  #nowMs(): number {
    return performance.now() - this.#beginMs;
  }
}

export function formatLateness({ cycles }: CyclesResult): string {
  const lateS = cycles.map(({ lateMs }) => lateMs / 1000).sort((a, b) => a - b);
  const [least, median, most] = [0, lateS.length >> 1, -1].map((at) => lateS.at(at)?.toFixed(2));
  const early = lateS.filter((late) => late < 0).length;
  return `${least} to ${most} s late (goal: ${lateGoalS} s), p50 ${median} s; ${early} of ${lateS.length} early`;
}

/** A further line, or nothing if no cycle failed. */
export function formatFailures({ failures }: CyclesResult): string {
  return failures.length === 0 ? "" : `\n  ${failures.length} cycles FAILED. The first: ${failures[0]}`;
}
