/**
 * Drives a simulated cluster that has an archive, for random and for directed runs.
 * @module
 */

import { rangeOfKey } from "../../archive/objects.ts";
import { present } from "../../base/assert.ts";
import type { StreamSettings } from "../../model/stream-settings.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { controlKinds } from "../../wire/control-kinds.ts";
import { archiveFeature } from "../../wire/features.ts";
import { payloadOf } from "../cluster/payload.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { SimStore } from "../storage/store.ts";
import { ArchiveLedger } from "./archive-ledger.ts";
import type { CatalogueProcess, CatalogueWorld } from "./node.ts";
import { outcomeOf, progressMs, wait } from "./world.ts";

/** Far below the real sizes, so that a few hundred records make pages of several levels. */
export const smallArchive = {
  sizes: { pieceBytes: 700, pageEntries: 3, sealedMinBytes: 1_200 },
  cacheBytes: 12_000,
  sweepIntervalMs: 4_000,
} as const;

const smallSegmentBytes = 3_000;
const checkEveryMs = 25;

export class ArchiveCluster {
  readonly world: CatalogueWorld;
  readonly store: SimStore;
  readonly ledgers: ArchiveLedger[] = [];
  #values = 0;

  constructor(world: CatalogueWorld) {
    this.world = world;
    this.store = present(world.archive, "the world has an archive").store;
    this.store.onRemove = (key, bytes) => {
      this.#checkAll();
      const ledger = this.ledgers.find(({ id }) => id === rangeOfKey(key)?.streamId);
      if (ledger?.needs(key, bytes)) world.fail(new Error(`${key} was deleted, but is in use`));
    };
  }

  /** Starts the nodes, and makes the first use of the archive. */
  async start(): Promise<void> {
    for (const node of this.world.nodes) node.start();
    this.#keepChecking();
    await this.atLeader(metaGroup, async ({ streams, archive }) => {
      await archive?.ownership.claim();
      await streams.meta.append({ kind: "featureUsed", feature: archiveFeature });
    });
    await this.until("all nodes know the archive", () =>
      this.world.nodes.every(({ process }) => process?.streams.catalogue.facts.archiveId),
    );
  }

  /** Creates a stream. Its settings aren't validated, so sizes can be small. */
  async create(settings: Partial<StreamSettings>): Promise<ArchiveLedger> {
    const name = `s${this.ledgers.length}`;
    const { replicationFactor = 3, retentionAgeS = 0 } = settings;
    const { stream } = await this.atLeader(metaGroup, ({ streams }) => streams.create(name, { replicationFactor }));
    const ledger = new ArchiveLedger(stream, retentionAgeS * 1000);
    this.ledgers.push(ledger);
    await this.set(ledger, { segmentMaxBytes: smallSegmentBytes, ...settings });
    return ledger;
  }

  async set({ id }: ArchiveLedger, settings: Partial<StreamSettings>): Promise<void> {
    await this.atStream(id, async (stream) => {
      await stream.confirm();
      const version = stream.settings.version + 1;
      await stream.change(controlKinds.settings, { ...stream.settings, ...settings, version });
    });
  }

  /** One attempt to append a record. Resolves with whether it was acknowledged. */
  async append(ledger: ArchiveLedger): Promise<boolean> {
    const stream = this.leaderOf(ledger.id)?.streams.byId(ledger.id);
    const [value, sentMs] = [`value ${this.#values++}`.padEnd(100, "."), this.world.timeline.nowMs];
    const receipt = stream?.log.replica && (await outcomeOf(this.world, stream.append(payloadOf(value, 1))));
    if (receipt === undefined || receipt instanceof Error) return false;
    ledger.acknowledged(receipt, value, sentMs);
    return true;
  }

  trim(ledger: ArchiveLedger, offset: number): Promise<number> {
    ledger.trimmedBelow = Math.max(ledger.trimmedBelow, offset);
    return this.atStream(ledger.id, (stream) => stream.trim(offset));
  }

  /** Reads a replica from its log start to its end, and checks every record. Rejects with the first error. */
  async readAll(ledger: ArchiveLedger, stream: LocalStream): Promise<void> {
    for (let offset = await stream.resolve({ at: "earliest" }); offset < ledger.end;) {
      const read = await stream.read({ startOffset: offset, maxBytes: 1_000, controlBatches: false });
      ledger.checkRead(offset, read);
      must(read.nextOffset > offset, `a replica of stream ${ledger.id} ends at offset ${offset}`);
      offset = read.nextOffset;
    }
  }

  get running(): CatalogueProcess[] {
    return this.world.nodes.flatMap(({ process, isPaused }) => (process === undefined || isPaused ? [] : process));
  }

  /** The stream on each running node that has a replica. */
  replicasOf(id: number): LocalStream[] {
    return this.running.flatMap(({ streams }) => (streams.byId(id)?.log.replica && streams.byId(id)) ?? []);
  }

  /** The running process that leads the group's highest term. It may be deposed. */
  leaderOf(group: number): CatalogueProcess | undefined {
    for (const { driver } of this.running) driver.group(group)?.requestLeader();
    const termOf = ({ driver }: CatalogueProcess) => driver.group(group)?.leadingTerm ?? 0;
    return this.running.filter(termOf).sort((a, b) => termOf(b) - termOf(a))[0];
  }

  /** Repeats `work` at the group's leader until it succeeds. */
  async atLeader<T>(group: number, work: (leader: CatalogueProcess) => Promise<T>): Promise<T> {
    const untilMs = this.world.timeline.nowMs + progressMs;
    for (;;) {
      const leader = this.leaderOf(group);
      const boxed = leader && work(leader).then((value) => ({ value }));
      const outcome = boxed && (await outcomeOf(this.world, boxed));
      if (outcome !== undefined && !(outcome instanceof Error)) return outcome.value;
      must(this.world.timeline.nowMs < untilMs, `the leader of group ${group} keeps failing: ${outcome?.message}`);
      await wait(this.world, 100);
    }
  }

  atStream<T>(id: number, work: (stream: LocalStream) => Promise<T>): Promise<T> {
    return this.atLeader(id, async ({ streams }) => {
      const stream = streams.byId(id);
      if (stream === undefined) throw new Error("its leader doesn't know the stream");
      return await work(stream);
    });
  }

  async until(what: string, holds: () => unknown, maxMs = progressMs): Promise<void> {
    const untilMs = this.world.timeline.nowMs + maxMs;
    while (!holds()) {
      must(this.world.timeline.nowMs < untilMs, `it is not so after ${maxMs} ms that ${what}`);
      await wait(this.world, 50);
    }
  }

  /** The keys of a stream's pieces and pages. */
  keysOf({ id }: ArchiveLedger): string[] {
    return [...this.store.objects.keys()].filter((key) => rangeOfKey(key)?.streamId === id);
  }

  #keepChecking(): void {
    this.#checkAll();
    this.world.timeline.after(checkEveryMs, () => this.#keepChecking());
  }

  #checkAll(): void {
    const { nodes, timeline, fail } = this.world;
    try {
      for (const ledger of this.ledgers) {
        for (const { process } of nodes) {
          const stream = process?.streams.byId(ledger.id);
          if (stream?.log.replica) ledger.checkLogStart(stream.logStart, timeline.nowMs);
        }
      }
    } catch (error) {
      fail(error);
    }
  }
}

export function anyOf(streams: readonly LocalStream[], random: SimRandom): LocalStream | undefined {
  return streams[random.between(0, Math.max(streams.length - 1, 0))];
}
