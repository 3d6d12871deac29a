/**
 * One run of the lifecycle simulator. In each episode, writers create streams, append to them, close them and leave them
 * to expire, while faults are injected (`lifecycle-faults.ts`). `ledger.ts` checks the promises all the time. After the
 * faults have ended, every stream with a lifetime must be gone from every node, and `_meta` must be short.
 * Every stream with a writer timeout must be closed (`timed-writer.ts`).
 * @module
 */

import { clockToleranceMicros } from "../../base/clock-tolerance.ts";
import { TailraceError } from "../../model/errors.ts";
import type { StreamSettings } from "../../model/stream-settings.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { streamNotFound } from "../../stream/stream-errors.ts";
import type { AppendOptions } from "../../stream/types.ts";
import { payloadOf } from "../cluster/payload.ts";
import { count } from "../cluster/world.ts";
import { must } from "../common/must.ts";

import { SimRandom } from "../common/random.ts";
import { founder } from "./founding.ts";
import { Ledger } from "./ledger.ts";
import { endFaults, faultEvents, injectFaults } from "./lifecycle-faults.ts";
import { type CatalogueProcess, type CatalogueWorld, startMicros } from "./node.ts";
import { TimedWriter } from "./timed-writer.ts";
import {
  type EpisodeRunner,
  type Episodes,
  episodeRunner,
  flakyNetwork,
  outcomeOf,
  progressMs,
  wait,
} from "./world.ts";

export const lifecycleEvents = {
  ...faultEvents,
  closed: "a stream was closed",
  abandoned: "a stream was abandoned",
  rejected: "an append to a closed stream was rejected",
  duplicate: "a retry of a close was a duplicate",
  expired: "a stream expired",
  overtaken: "a stream expired before its next append",
  retained: "retention removed records",
  trimmed: "_meta was trimmed",
} as const;

const allEpisodes: Episodes = [0, 1];
const faultsMs = 15_000;
const writers = 4;
const checkEveryMs = 25;
/** Two segments, and those that began since the last check of retention. */
const metaSegmentsMax = 4;

export const runLifecycle: EpisodeRunner = episodeRunner(
  allEpisodes,
  {
    network: flakyNetwork,
    founder: (nodeCount, random) => founder(nodeCount, [], random.fork(), 3_000),
    retentionIntervalMs: 1_000,
  },
  (world, seed, episodes) => new Run(world).play(seed, episodes),
);

class Run {
  readonly #world: CatalogueWorld;
  readonly #ledgers: Ledger[] = [];
  readonly #timed: TimedWriter[] = [];
  #names = 0;

  constructor(world: CatalogueWorld) {
    this.#world = world;
  }

  async play(seed: number, episodes: Episodes): Promise<void> {
    const world = this.#world;
    this.#checkAll();
    await this.#recover(SimRandom.of(seed, 2));
    for (const episode of episodes) {
      const random = SimRandom.of(seed, 3, episode);
      const untilMs = world.timeline.nowMs + faultsMs;
      const writing = Array.from({ length: writers }, () => this.#writeStreams(random.fork(), untilMs));
      await Promise.all([
        injectFaults(world, random.fork(), untilMs),
        ...writing,
        this.#abandonStreams(random.fork(), untilMs),
      ]);
      await this.#recover(random);
    }
  }

  #checkAll(): void {
    const { timeline, fail } = this.#world;
    try {
      const checked = [...this.#ledgers, ...this.#timed];
      for (const process of this.#running) for (const each of checked) each.check(process, timeline.nowMs);
    } catch (error) {
      fail(error);
    }
    timeline.after(checkEveryMs, () => this.#checkAll());
  }

  get #running(): CatalogueProcess[] {
    return this.#world.nodes.flatMap(({ process, isPaused }) => (process === undefined || isPaused ? [] : process));
  }

  async #writeStreams(random: SimRandom, untilMs: number): Promise<void> {
    const world = this.#world;
    while (world.timeline.nowMs < untilMs) {
      const ledger = await this.#create(random);
      if (ledger === undefined) await wait(world, 200);
      else await this.#write(ledger, random, untilMs);
    }
  }

  /** Starts writers that die without a close, some before their first record. */
  async #abandonStreams(random: SimRandom, untilMs: number): Promise<void> {
    const world = this.#world;
    for (; world.timeline.nowMs < untilMs; await wait(world, 3_000)) {
      const { nowMs } = world.timeline;
      const settings = { replicationFactor: random.pick([1, 3, 3]), writerTimeoutS: random.pick([3, 6]) };
      const leader = this.#leaderOf(metaGroup, random);
      const outcome = leader && (await outcomeOf(world, leader.streams.create(`s${this.#names++}`, settings)));
      if (outcome === undefined || outcome instanceof Error) continue;
      const writer = new TimedWriter(outcome.stream, nowMs);
      this.#timed.push(writer);
      void writer.live(world, random.fork(), random.pick([nowMs, nowMs + 5_000, untilMs + 5_000]));
    }
  }

  async #create(random: SimRandom): Promise<Ledger | undefined> {
    const world = this.#world;
    const { nowMs } = world.timeline;
    const seconds = random.pick([1, 3, 6]);
    const kind = random.pick(["idle", "idle", "idle", "fixed", "retained"]);
    const keeping = {
      idleMs: kind === "idle" ? seconds * 1000 : 0,
      untilMs: kind === "fixed" ? Math.ceil(nowMs) + seconds * 1000 : 0,
      retentionMs: kind === "retained" ? seconds * 1000 : 0,
    };
    const settings: Partial<StreamSettings> = {
      replicationFactor: random.pick([1, 3, 3]),
      idleTtlS: keeping.idleMs / 1000,
      expiresAt: keeping.untilMs && startMicros + keeping.untilMs * 1000,
      retentionAgeS: keeping.retentionMs / 1000,
    };
    const leader = this.#leaderOf(metaGroup, random);
    const outcome = leader && (await outcomeOf(world, leader.streams.create(`s${this.#names++}`, settings)));
    if (outcome === undefined || outcome instanceof Error) return undefined;
    const ledger = new Ledger(outcome.stream.id, keeping, nowMs);
    this.#ledgers.push(ledger);
    return ledger;
  }

  /** Appends some batches as one producer, with pauses around the stream's lifetime, and may close the stream. */
  async #write(ledger: Ledger, random: SimRandom, untilMs: number): Promise<void> {
    const world = this.#world;
    const id = random.bytes(16);
    const batches = random.between(1, 5);
    const ending = random.pick(["open", "flag", "flag", "bare"]);
    for (let sequence = 0; sequence < batches; sequence++) {
      const isLast = sequence === batches - 1 && ending !== "open";
      const records = isLast && ending === "bare" ? 0 : 1;
      const options = { producer: { id, epoch: 0, sequence }, writerSequence: Uint8Array.of(sequence + 1) };
      const batch = {
        records,
        expectedEnd: sequence + records,
        options: isLast ? { ...options, close: "done" as const } : options,
      };
      if (!(await this.#appendPatiently(ledger, batch, random, untilMs))) return;
      await wait(world, random.skewed(1, 1_200 + 1.3 * (ledger.keeping.idleMs || 1_000)));
    }
    if (ledger.closedAt === undefined) return;
    count(world, lifecycleEvents.closed);
    void this.#appendAfterClose(ledger, random.fork(), untilMs);
  }

  /** Retries a batch until it is acknowledged. Returns false if the stream is gone, or the episode is over. */
  async #appendPatiently(ledger: Ledger, batch: NewBatch, random: SimRandom, untilMs: number): Promise<boolean> {
    const world = this.#world;
    const firstSentMs = world.timeline.nowMs;
    let isStored = false;
    // Some batches are sent again although they were acknowledged, as if the response had been lost.
    while (world.timeline.nowMs < untilMs && (!isStored || random.chance(0.3))) {
      const outcome = await this.#append(ledger, batch, random, firstSentMs);
      if (!(outcome instanceof TailraceError)) {
        isStored ||= outcome;
        if (!outcome) await wait(world, 100);
      } else if (outcome.code === "not_found") {
        count(world, lifecycleEvents.overtaken);
        return false;
      } else if (outcome.reason === "unknown_producer" && ledger.mayBeMisdated) return false;
      else {
        must(outcome.code !== "failed_precondition", `a retry of stream ${ledger.id} was rejected: ${outcome.message}`);
        await wait(world, 100);
      }
    }
    return isStored;
  }

  /** Keeps trying at whichever node takes itself for the leader, also after restarts and the deletion. */
  async #appendAfterClose(ledger: Ledger, random: SimRandom, untilMs: number): Promise<void> {
    const world = this.#world;
    const batch = { records: 1, expectedEnd: (ledger.closedAt ?? 0) + 1, options: {} };
    while (world.timeline.nowMs < untilMs) {
      const outcome = await this.#append(ledger, batch, random, world.timeline.nowMs);
      if (outcome instanceof TailraceError && outcome.reason === "stream_closed")
        count(world, lifecycleEvents.rejected);
      await wait(world, 400);
    }
  }

  /** One attempt. Resolves with whether it was acknowledged, or with its rejection. */
  async #append(
    ledger: Ledger,
    batch: NewBatch,
    random: SimRandom,
    firstSentMs: number,
  ): Promise<boolean | TailraceError> {
    const world = this.#world;
    const leader = this.#leaderOf(ledger.id, random);
    const stream = leader?.streams.byId(ledger.id);
    if (leader === undefined || stream?.log.replica === undefined) {
      return ledger.goneAtMs === undefined ? false : streamNotFound(`${ledger.id}`);
    }
    const { records, options, expectedEnd } = batch;
    const sentMs = world.timeline.nowMs;
    const hadTime = leader.time.now() !== undefined;
    // An earlier leader without an agreed time may have appended only control batches.
    const lastMicros = leader.folder.log(ledger.id)?.end.appendTimeMicros ?? 0;
    ledger.mayBeMisdated ||= !hadTime || lastMicros > startMicros + sentMs * 1000 + clockToleranceMicros;
    const result = await outcomeOf(
      world,
      stream.append(records === 0 ? new Uint8Array(0) : payloadOf("record", 1), options),
    );
    if (result === undefined || result instanceof Error) return result instanceof TailraceError && result;
    if (result.duplicate && options.close) count(world, lifecycleEvents.duplicate);
    const mayBeMisdated = !hadTime || result.duplicate === true;
    ledger.acknowledged({ result, expectedEnd, firstSentMs, sentMs, mayBeMisdated });
    return true;
  }

  /** A running process that takes itself for the group's leader. It may be wrong. */
  #leaderOf(group: number, random: SimRandom): CatalogueProcess | undefined {
    for (const { driver } of this.#running) driver.group(group)?.requestLeader();
    const leaders = this.#running.filter(({ driver }) => driver.core.group(group)?.role.kind === "leader");
    return leaders[random.between(0, Math.max(leaders.length - 1, 0))];
  }

  /** Ends all faults, and waits until the streams with a lifetime are gone. */
  async #recover(random: SimRandom): Promise<void> {
    const world = this.#world;
    const { nodes, timeline } = world;
    endFaults(world, random);
    // While a voter is down, a fast clock may date a renewal ahead by up to the tolerance.
    const maxMs = progressMs + clockToleranceMicros / 1000;
    const untilMs = timeline.nowMs + maxMs;
    for (let problem = this.#problem(); problem !== undefined; problem = this.#problem()) {
      must(timeline.nowMs < untilMs, `${problem}, ${maxMs} ms after all faults ended`);
      await wait(world, 250);
    }
    if (nodes.some(({ process }) => process?.folder.log(metaGroup)?.base.index)) count(world, lifecycleEvents.trimmed);
    if (this.#timed.length > 0) count(world, lifecycleEvents.abandoned);
    for (const { id, expires } of this.#ledgers) {
      if (expires) count(world, lifecycleEvents.expired);
      if (this.#running.some(({ streams }) => streams.byId(id)?.logStart)) count(world, lifecycleEvents.retained);
    }
  }

  #problem(): string | undefined {
    for (const { id: node, process } of this.#world.nodes) {
      const meta = process?.driver.core.group(metaGroup);
      const voters = meta?.log.committedVoters ?? [];
      if (
        !process ||
        !meta?.commitIsCurrent ||
        !voters.includes(meta.self) ||
        voters.length !== this.#world.nodes.length
      ) {
        return `${node} is no voter of the catalogue`;
      }
      const { streams, folder } = process;
      const lasting = [...streams.catalogue.streams()].find(({ lifetime }) => lifetime !== undefined);
      if (lasting !== undefined) return `${node} still lists stream ${lasting.id}`;
      const leftover = [...folder.groups()].find((group) => streams.isDeleted(group));
      if (leftover !== undefined) return `${node} still has a log of stream ${leftover}`;
      if ((folder.log(metaGroup)?.segmentSizes().length ?? 0) > metaSegmentsMax) return `${node} has a long _meta`;
    }
    const open = this.#timed.find(({ isAbandoned }) => !isAbandoned);
    return open && `stream ${open.id} is not abandoned`;
  }
}

interface NewBatch {
  readonly records: number;
  readonly expectedEnd: number;
  readonly options: AppendOptions;
}
