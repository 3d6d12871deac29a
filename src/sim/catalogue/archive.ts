/**
 * One run of the archive simulator. In each episode, clients append to archived streams, read and trim them, while nodes
 * and the store have faults. No read may skip or change a record, and no object in use may be deleted. After the faults
 * have ended, every replica must read all records, the disks must hold few, and the store only those that are kept.
 * @module
 */

import { rangeOfKey } from "../../archive/objects.ts";
import { streamOfNote } from "../../archive/stranded.ts";
import { isBug, present } from "../../base/assert.ts";
import { keptStartOf } from "../../model/archive-list.ts";
import { TailraceError } from "../../model/errors.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { HistoryUnknownError } from "../../stream/stream-errors.ts";
import { count } from "../cluster/world.ts";
import { Broken, must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { noStoreFaults, storeEvents } from "../storage/store.ts";
import { ArchiveCluster, anyOf, smallArchive } from "./archive-cluster.ts";
import type { ArchiveLedger } from "./archive-ledger.ts";
import { founder } from "./founding.ts";
import { endFaults, injectFaults } from "./lifecycle-faults.ts";
import type { CatalogueWorld } from "./node.ts";
import {
  type EpisodeRunner,
  type Episodes,
  episodeRunner,
  flakyNetwork,
  outcomeOf,
  progressMs,
  type Scenario,
  wait,
} from "./world.ts";

export const archiveEvents = {
  ...storeEvents,
  read: "archived records were read",
  byTime: "an archived record was found by its time",
  paged: "a list had a page of pages",
  unknown: "a replica didn't know what was below its base",
  swept: "the sweep deleted an object",
  expired: "retention removed archived records",
  deleted: "an archived stream was deleted",
} as const;

const allEpisodes: Episodes = [0, 1];
const faultsMs = 15_000;
/** The local retention, a segment that completes it, the active one, and one with only lists. */
const localSegmentsMax = 5;

const archiveScenario: Omit<Scenario, "play"> = {
  network: flakyNetwork,
  founder: (nodeCount, random) => founder(nodeCount, [], random.fork()),
  retentionIntervalMs: 500,
  archive: smallArchive,
};

export const runArchive: EpisodeRunner = episodeRunner(allEpisodes, archiveScenario, (world, seed, episodes) =>
  new Run(world).play(seed, episodes),
);

class Run {
  readonly #world: CatalogueWorld;
  readonly #cluster: ArchiveCluster;

  constructor(world: CatalogueWorld) {
    this.#world = world;
    this.#cluster = new ArchiveCluster(world);
  }

  async play(seed: number, episodes: Episodes): Promise<void> {
    const [world, cluster] = [this.#world, this.#cluster];
    await cluster.start();
    const kept = await cluster.create({ localRetentionBytes: 1 });
    for (const episode of episodes) {
      const random = SimRandom.of(seed, 3, episode);
      const ending = random.pick(["trimmed", "retained", "deleted"] as const);
      const other = await cluster.create({
        replicationFactor: random.pick([1, 3, 3]),
        retentionAgeS: ending === "retained" ? 6 : 0,
        ...random.pick([{ localRetentionBytes: 3_000 }, { localRetentionAgeS: 1 }]),
      });
      const untilMs = world.timeline.nowMs + faultsMs;
      const repeat = async (step: (own: SimRandom) => Promise<unknown>, pauseMaxMs: number) => {
        for (const own = random.fork(); world.timeline.nowMs < untilMs; await wait(world, own.skewed(5, pauseMaxMs)))
          await step(own);
      };
      await Promise.all([
        injectFaults(world, random.fork(), untilMs),
        repeat(async (own) => this.#changeStoreFaults(own, untilMs), 8_000),
        repeat((own) => this.#remove(other, ending, own, untilMs), 3_000),
        ...[kept, other].flatMap((ledger) => [
          repeat(() => cluster.append(ledger), 150),
          repeat((own) => this.#read(ledger, own), 300),
        ]),
      ]);
      endFaults(world, random);
      cluster.store.faults = noStoreFaults;
      await this.#checkRecovered();
      const noted = [...cluster.store.objects.keys()].map(streamOfNote);
      must(!noted.includes(kept.id), "a piece counts as stranded, although its stream was neither trimmed nor deleted");
    }
  }

  #changeStoreFaults(random: SimRandom, untilMs: number): void {
    const likelihood = () => random.pick([0, 0, 0.03, 0.15]);
    const isDown = random.chance(0.1) && this.#world.timeline.nowMs < untilMs;
    this.#cluster.store.faults = {
      fails: isDown ? 1 : likelihood() / 2,
      lands: likelihood(),
      forgets: likelihood(),
      hides: likelihood() / 2,
      flips: likelihood(),
      delayMaxMs: random.pick([2, 20, 20, 1_000]),
    };
  }

  async #remove(ledger: ArchiveLedger, ending: string, random: SimRandom, untilMs: number): Promise<void> {
    const [world, cluster] = [this.#world, this.#cluster];
    if (ending === "trimmed") {
      const offset = random.chance(0.1) ? ledger.end : random.between(0, ledger.end);
      const stream = cluster.leaderOf(ledger.id)?.streams.byId(ledger.id);
      ledger.trimmedBelow = Math.max(ledger.trimmedBelow, offset);
      if (stream?.log.replica) await outcomeOf(world, stream.trim(offset));
    } else if (ending === "deleted" && world.timeline.nowMs > untilMs - faultsMs / 2) {
      const leader = cluster.leaderOf(metaGroup);
      ledger.isDeleting = true;
      if (leader) await outcomeOf(world, leader.streams.delete(ledger.name));
    }
  }

  /** Reads at any replica, whatever its state. */
  async #read(ledger: ArchiveLedger, random: SimRandom): Promise<void> {
    const stream = anyOf(this.#cluster.replicasOf(ledger.id), random);
    const record = ledger.records.get(random.between(ledger.logStart, Math.max(ledger.end, ledger.logStart)));
    if (stream === undefined || record === undefined || record.offset >= stream.highWatermark) return;
    const isArchived = stream.readPatienceMs(record.offset) !== undefined;
    const read = async () => {
      if (random.chance(0.3)) {
        const found = await stream.resolve({ at: "time", micros: record.appendTimeMicros });
        ledger.checkLogStart(stream.logStart, this.#world.timeline.nowMs);
        // A node that has given up its replica meanwhile lets another node answer.
        if (stream.log.replica) ledger.checkTime(record, found);
        if (isArchived) count(this.#world, archiveEvents.byTime);
        return;
      }
      const request = { startOffset: record.offset, maxBytes: random.pick([1, 1_000]), controlBatches: false };
      ledger.checkRead(record.offset, await stream.read(request));
      if (isArchived) count(this.#world, archiveEvents.read);
    };
    // Also check an answer that comes after the client has given up.
    await outcomeOf(
      this.#world,
      read()
        .catch((error: unknown) => this.#checkError(ledger, error))
        .catch(this.#world.fail),
    );
  }

  #checkError(ledger: ArchiveLedger, error: unknown): void {
    if (isBug(error) || error instanceof Broken) throw error;
    if (error instanceof HistoryUnknownError) count(this.#world, archiveEvents.unknown);
    if (!(error instanceof TailraceError)) return;
    must(error.reason !== "damaged", error.message);
    if (error.reason === "below_log_start") ledger.checkLogStart(error.facts.logStart ?? 0, this.#world.timeline.nowMs);
  }

  async #checkRecovered(): Promise<void> {
    const [world, cluster] = [this.#world, this.#cluster];
    for (const ledger of cluster.ledgers) {
      const { id } = ledger;
      if (ledger.isDeleting) {
        await cluster.atLeader(metaGroup, async ({ streams }) => streams.isDeleted(id) || streams.delete(ledger.name));
        await this.#untilSolved(id, () => (cluster.keysOf(ledger).length > 0 ? "still has objects" : undefined));
        count(world, archiveEvents.deleted);
        continue;
      }
      await this.#untilSolved(id, () => this.#problem(ledger));
      for (const stream of cluster.replicasOf(id)) await this.#readAll(ledger, stream);
      const [stream] = cluster.replicasOf(id);
      const list = stream?.log.machine.facts.archive;
      if (list?.entries.some(({ level }) => level > 1)) count(world, archiveEvents.paged);
      if (list && ledger.logStart > ledger.trimmedBelow) count(world, archiveEvents.expired);
    }
    if (cluster.running.some(({ archive }) => archive?.counts.deletedObjects)) count(world, archiveEvents.swept);
  }

  /** Faults around a trim or a deletion can destroy the proof that pieces were the log's own. An operator discards those. */
  async #untilSolved(id: number, problemOf: () => string | undefined, mayDiscard = true): Promise<void> {
    const [world, cluster] = [this.#world, this.#cluster];
    const untilMs = world.timeline.nowMs + progressMs;
    for (let problem = problemOf(); problem !== undefined; problem = problemOf()) {
      const isLate = world.timeline.nowMs >= untilMs;
      if (isLate && mayDiscard && cluster.leaderOf(metaGroup)?.archive?.strandedCount) {
        await cluster.atLeader(metaGroup, async ({ archive }) => await archive?.survey.discard());
        return await this.#untilSolved(id, problemOf, false);
      }
      must(!isLate, `stream ${id} ${problem}, ${progressMs} ms after all faults ended`);
      await wait(world, 250);
    }
  }

  #problem(ledger: ArchiveLedger): string | undefined {
    if (this.#cluster.leaderOf(ledger.id) === undefined) return "has no leader";
    for (const { log, highWatermark } of this.#cluster.replicasOf(ledger.id)) {
      const replica = present(log.replica, "the stream has a replica");
      void replica.ready();
      const { archive: list, logStart } = log.machine.facts;
      if (!replica.isLoaded || replica.isIncomplete || highWatermark < ledger.end) return "has a replica that lags";
      const segments = replica.storage.segmentSizes().length;
      if (segments > localSegmentsMax) return `has ${segments} segments on a disk`;
      if (logStart > (list?.first?.offset ?? logStart)) return "lists trimmed records";
      const keptIndex = list === undefined ? Number.POSITIVE_INFINITY : keptStartOf(list).index;
      const unneeded = this.#cluster.keysOf(ledger).find((key) => (rangeOfKey(key)?.endIndex ?? 0) <= keptIndex);
      if (unneeded !== undefined) return `still has ${unneeded}`;
    }
    return undefined;
  }

  /** Retention may overtake the reader, and the replica may move away. Any other error means that a record is unreadable. */
  async #readAll(ledger: ArchiveLedger, stream: LocalStream): Promise<void> {
    try {
      await this.#cluster.readAll(ledger, stream);
    } catch (error) {
      if (stream.log.replica === undefined) return;
      if (!(error instanceof TailraceError && error.reason === "below_log_start")) throw error;
      this.#checkError(ledger, error);
      await this.#readAll(ledger, stream);
    }
  }
}
