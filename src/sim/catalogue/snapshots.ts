/**
 * One run of the snapshot simulator. In each episode, clients append to three streams, and save, load and trim to their
 * snapshots, while nodes have faults. One stream is archived, and one has a retention. A snapshot that any node has
 * reported must last until a later one replaces it, and the records after it must be readable.
 * @module
 */

import { isBug } from "../../base/assert.ts";
import { TailraceError } from "../../model/errors.ts";
import type { SnapshotPointer } from "../../model/snapshot.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { controlKinds } from "../../wire/control-kinds.ts";
import { snapshotsFeature } from "../../wire/features.ts";
import { count } from "../cluster/world.ts";
import { Broken, must } from "../must.ts";
import { SimRandom } from "../random.ts";
import { archiveScenario } from "./archive.ts";
import { ArchiveCluster, anyOf } from "./archive-cluster.ts";
import { endFaults, injectFaults } from "./lifecycle-faults.ts";
import type { CatalogueWorld } from "./node.ts";
import { SnapshotLedger } from "./snapshot-ledger.ts";
import { type EpisodeRunner, type Episodes, episodeRunner, outcomeOf, wait } from "./world.ts";

export const snapshotEvents = {
  saved: "a snapshot was saved",
  stale: "a stale snapshot was rejected",
  loaded: "a snapshot was loaded",
  archived: "a snapshot was loaded from the archive",
  trimStopped: "a trim kept the record before a snapshot",
  trimRejected: "a trim beyond a snapshot was rejected",
  ended: "retention or a trim ended a snapshot",
} as const;

const allEpisodes: Episodes = [0, 1];
const faultsMs = 10_000;

export const runSnapshots: EpisodeRunner = episodeRunner(allEpisodes, archiveScenario, (world, seed, episodes) =>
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
    await cluster.atLeader(metaGroup, ({ streams }) =>
      streams.meta.append({ kind: "featureUsed", feature: snapshotsFeature }),
    );
    const archived = new SnapshotLedger(await cluster.create({ localRetentionBytes: 1 }), { mayEnd: false });
    const ledgers = [
      archived,
      new SnapshotLedger(await cluster.create({}), { mayEnd: false }),
      new SnapshotLedger(await cluster.create({ retentionAgeS: 3 }), { mayEnd: true }),
    ];
    for (const episode of episodes) {
      const random = SimRandom.of(seed, 3, episode);
      const untilMs = world.timeline.nowMs + faultsMs;
      const repeat = async (step: (own: SimRandom) => Promise<unknown>, pauseMaxMs: number) => {
        for (const own = random.fork(); world.timeline.nowMs < untilMs; await wait(world, own.between(5, pauseMaxMs))) {
          // Also check an answer that comes after the client has given up.
          await outcomeOf(
            world,
            step(own).catch((error: unknown) => this.#checkError(error)),
          );
        }
      };
      await Promise.all([
        injectFaults(world, random.fork(), untilMs),
        ...ledgers.flatMap((ledger) => [
          repeat(() => cluster.append(ledger.records), 150),
          // A snapshot reaches the archive only if no other replaces it for a while.
          ...(ledger === archived ? [5_000] : [600, 1_500]).map((ms) => repeat((own) => this.#save(ledger, own), ms)),
          repeat((own) => this.#trim(ledger, own), 1_000),
          repeat((own) => this.#loadAtLeader(ledger, own), 200),
          repeat((own) => this.#loadAnywhere(ledger, own), 100),
        ]),
      ]);
      endFaults(world, random);
      for (const ledger of ledgers) await this.#checkRecovered(ledger);
    }
  }

  async #save(ledger: SnapshotLedger, random: SimRandom): Promise<void> {
    const stream = this.#anyLeader(ledger, random);
    const offset = ledger.records.end - random.pick([0, 0, 0, 1, 10]);
    if (stream === undefined || offset < 1) return;
    const snapshot = ledger.create({ offset, bytes: random.pick([20, 500, 4_000]) });
    const known = ledger.newest;
    if (offset < (known?.offset ?? 0) && random.chance(0.5)) {
      // As if the leader had checked the offset, and then lost and regained its leadership.
      await stream.change(controlKinds.snapshot, snapshot);
      return;
    }
    const saved = await stream.setSnapshot(snapshot);
    must(saved.offset === offset, `a snapshot for offset ${offset} was acknowledged for offset ${saved.offset}`);
    ledger.reported(saved);
    ledger.checkCurrent(saved, { known, logStart: stream.logStart });
    count(this.#world, snapshotEvents.saved);
  }

  async #trim(ledger: SnapshotLedger, random: SimRandom): Promise<void> {
    const { newest, records, mayEnd } = ledger;
    const stream = this.#anyLeader(ledger, random);
    if (stream === undefined || newest === undefined) return;
    const offset = random.pick([newest.previousOffset, newest.offset, records.end]);
    records.trimmedBelow = Math.max(records.trimmedBelow, offset);
    const logStart = await stream.trim(offset, { dropSnapshot: mayEnd && random.chance(0.3) });
    if (logStart < offset) count(this.#world, snapshotEvents.trimStopped);
  }

  /** A replica that considers itself the leader. It may be deposed. */
  #anyLeader({ records: { id } }: SnapshotLedger, random: SimRandom): LocalStream | undefined {
    const leaders = this.#cluster.replicasOf(id).filter(({ log }) => log.replica?.leadingTerm !== undefined);
    return anyOf(leaders, random);
  }

  async #loadAtLeader(ledger: SnapshotLedger, random: SimRandom): Promise<void> {
    const [known, stream] = [ledger.newest, this.#anyLeader(ledger, random)];
    await stream?.confirm();
    if (stream) await this.#load(ledger, stream, known);
  }

  async #loadAnywhere(ledger: SnapshotLedger, random: SimRandom): Promise<void> {
    const stream = anyOf(this.#cluster.replicasOf(ledger.records.id), random);
    if (stream) await this.#load(ledger, stream, undefined);
  }

  /** Reads the snapshot, and the records around its offset. @param known The replica must have this one, or a later one. */
  async #load(ledger: SnapshotLedger, stream: LocalStream, known: SnapshotPointer | undefined): Promise<void> {
    const { replica } = stream.log;
    await stream.ready();
    const { logStart, snapshotPointer: described } = stream;
    if (described) ledger.reported(described);
    const found = await stream.readSnapshot();
    // A node that has given up its replica meanwhile lets another node answer.
    if (replica === undefined || stream.log.replica !== replica) return;
    ledger.checkCurrent(found, { known, logStart: stream.logStart });
    if (found === undefined) {
      if (known) count(this.#world, snapshotEvents.ended);
      return;
    }
    must(logStart < found.offset, `a snapshot for offset ${found.offset} has outlived the record before it`);
    ledger.reported(found, found.value);
    count(this.#world, found.index < replica.base.index ? snapshotEvents.archived : snapshotEvents.loaded);
    const startOffset = found.offset - 1;
    const read = await stream.read({ startOffset, maxBytes: 10_000, controlBatches: false });
    ledger.records.checkRead(startOffset, read);
    must(read.batches.length > 0 || stream.log.replica !== replica, `a read at offset ${startOffset} is empty`);
  }

  #checkError(error: unknown): void {
    const reason = error instanceof TailraceError ? error.reason : undefined;
    if (isBug(error) || error instanceof Broken || reason === "damaged") this.#world.fail(error);
    if (reason === "stale_snapshot") count(this.#world, snapshotEvents.stale);
    if (reason === "trim_past_snapshot") count(this.#world, snapshotEvents.trimRejected);
  }

  /** Without faults, every replica must serve the newest snapshot. */
  async #checkRecovered(ledger: SnapshotLedger): Promise<void> {
    const { id } = ledger.records;
    const known = ledger.newest;
    const { index } = await this.#cluster.atStream(id, (stream) => stream.confirm().then(() => stream.extent()));
    await this.#cluster.atLeader(id, async () => {
      const replicas = this.#cluster.replicasOf(id);
      if (replicas.some(({ log }) => (log.replica?.commit.index ?? 0) < index)) throw new Error("a replica lags");
      try {
        for (const stream of replicas) await this.#load(ledger, stream, known);
      } catch (error) {
        this.#checkError(error);
        throw error;
      }
    });
  }
}
