/**
 * A simulated node that runs the real catalogue: `_meta`, the streams in it, their expiry, and the reconciler. Gossip
 * and the forwarding of requests are left out.
 * @module
 */

import { pino } from "pino";
import { NodeArchive, type NodeArchiveOptions } from "../../archive/live/node-archive.ts";
import type { Clock } from "../../host/clock.ts";
import type { Disk } from "../../host/disk.ts";
import { systemHash as hash } from "../../host/hash.ts";
import { openDataFolder } from "../../log/data-folder.ts";
import type { LogOptions } from "../../log/state/settings.ts";
import type { DataFolder } from "../../log/state/types.ts";
import { createMeta, newMetaLog } from "../../membership/meta-creation.ts";
import { TailraceError } from "../../model/errors.ts";
import { defaultLimits } from "../../model/limits.ts";
import type { Member } from "../../model/member.ts";
import { defaultThresholds, type Thresholds } from "../../model/thresholds.ts";
import { loadsOf } from "../../placement/place.ts";
import { Placer } from "../../placement/placer.ts";
import { Reconciler } from "../../placement/reconciler.ts";
import { ringMinReplicas } from "../../placement/ring.ts";
import { lanSettings, type NodeId, nodeOf, type ReplicaId, replicaId } from "../../raft/types.ts";
import { ClusterReplicas } from "../../replica/cluster-replicas.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { RaftDriver } from "../../replica/raft-driver.ts";
import { sharedLimits } from "../../replica/replica.ts";
import { NotLeaderError } from "../../replica/replica-errors.ts";
import { AgreedClock } from "../../stream/agreed-clock.ts";
import { type LocalStreams, openStreams } from "../../stream/local-streams.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { builtInSettings } from "../../stream/settings.ts";
import { createdStateBytes, decodeCheckpoint } from "../../wire/checkpoint.ts";
import { logOptions } from "../cluster/draw-plan.ts";
import type { Peer, SimNetwork } from "../cluster/network.ts";
import { folderPath, volumeBytes } from "../cluster/node.ts";
import { pausedDisk } from "../cluster/paused-disk.ts";
import { ProcessClock } from "../cluster/process-clock.ts";
import type { SimRandom } from "../common/random.ts";
import type { Timeline } from "../common/timeline.ts";
import { SimDisk, type Tally } from "../storage/disk.ts";
import type { SimStore } from "../storage/store.ts";
import { clusterLogs } from "./archive-logs.ts";
import type { Founding } from "./founding.ts";

/** State that all nodes of a run share. */
export interface CatalogueWorld {
  readonly timeline: Timeline;
  readonly network: SimNetwork;
  readonly nodes: readonly CatalogueNode[];
  readonly tally: Tally;
  readonly trace: (line: string) => void;
  readonly retentionIntervalMs: number;
  readonly log?: LogOptions | undefined;
  readonly raft?: Partial<typeof lanSettings> | undefined;
  readonly thresholds?: Partial<Thresholds> | undefined;
  /** Undefined if the nodes have no archive. */
  readonly archive: (ArchiveSettings & { readonly store: SimStore }) | undefined;
  /** Fails the run. */
  readonly fail: (error: unknown) => void;
  /** Resolves once every node has reported its replica of `_meta`. */
  readonly found: (self: ReplicaId) => Promise<Founding>;
  /** The only node whose clock may be wrong in this run. */
  misdated?: CatalogueNode;
}

export type ArchiveSettings = Required<Pick<NodeArchiveOptions, "sizes" | "cacheBytes" | "sweepIntervalMs">>;

/** A running process. */
export interface CatalogueProcess extends Peer {
  readonly folder: DataFolder;
  readonly logs: ClusterReplicas;
  readonly streams: LocalStreams;
  readonly time: AgreedClock;
  readonly archive: NodeArchive | undefined;
}

/** The true time when a run begins. */
export const startMicros = 1_800_000_000_000_000;
/** Timeout of a call to another node. */
const callMaxMs = 2_000;

const logger = pino({ enabled: false });

export class CatalogueNode {
  readonly id: NodeId;
  /** Undefined while the node is down or starting. */
  process: CatalogueProcess | undefined;
  /** The next start replaces `_meta` with an empty log, as it does if `_meta` is corrupt. */
  mustRebuildMeta = false;
  /** That log begins with a made-up batch, as it does if it comes from a node whose `_meta` is trimmed. */
  getsPlaceholder = false;
  isPaused = false;
  /** Must be set before the first start, which must follow the founding. */
  isObserver = false;
  readonly #world: CatalogueWorld;
  readonly #random: SimRandom;
  readonly #disk: SimDisk;
  #kill: (() => void) | undefined;
  #clock: ProcessClock | undefined;
  #clockErrorMs = 0;

  constructor(id: NodeId, world: CatalogueWorld, random: SimRandom) {
    const { timeline, tally } = world;
    this.id = id;
    this.#world = world;
    this.#random = random;
    this.#disk = new SimDisk({ timeline, random: random.fork(), totalBytes: volumeBytes, tally });
  }

  /** Starts a process, unless one is running. */
  start(): void {
    if (this.#kill) return;
    this.#world.trace(`${this.id} starts`);
    const disk = this.#disk.attach();
    const isAlive = () => disk.isAlive;
    const broken = (error: unknown) => {
      if (isAlive()) this.#world.fail(error);
    };
    this.#kill = () => disk.kill();
    const wallOffsetMicros = startMicros + this.#clockErrorMs * 1000;
    const clock = new ProcessClock(this.#world.timeline, { rate: 1, wallOffsetMicros, isAlive });
    this.#clock = clock;
    this.#open(pausedDisk(disk, clock), clock, isAlive, broken).catch(broken);
  }

  /** Stops or continues the process, as SIGSTOP and SIGCONT do. */
  pause(isPaused: boolean): void {
    this.isPaused = isPaused;
    if (isPaused) this.#clock?.pause();
    else this.#clock?.resume();
  }

  get wallMicros(): number | undefined {
    return this.#clock?.nowMicros();
  }

  /** Sets how far the machine's wall clock is ahead of the true time. */
  setClockError(errorMs: number): void {
    this.#clock?.jump(errorMs - this.#clockErrorMs);
    this.#clockErrorMs = errorMs;
  }

  /** Takes all free space of the volume, or gives it back. */
  fillDisk(isFull: boolean): void {
    this.#disk.totalBytes = isFull ? this.#disk.totalBytes - this.#disk.space.freeBytes : volumeBytes;
  }

  /** Kills the process. After a power cut, its unsynced writes may be lost. */
  crash({ isPowerCut }: { isPowerCut: boolean }): void {
    const { network, trace } = this.#world;
    trace(`--- ${this.id} ${isPowerCut ? "loses power" : "is killed"}`);
    this.#kill?.();
    this.#kill = undefined;
    this.process = undefined;
    this.isPaused = false;
    const peer = network.peers.get(this.id);
    peer?.driver.stop();
    if (peer) network.ended(peer);
    if (isPowerCut) this.#disk.powerCut();
  }

  leads(group: number): boolean {
    return this.process?.driver.core.group(group)?.role.kind === "leader";
  }

  async #open(
    disk: Disk,
    clock: ProcessClock,
    isAlive: () => boolean,
    broken: (error: unknown) => void,
  ): Promise<void> {
    const { network, nodes, found, retentionIntervalMs } = this.#world;
    const time = new AgreedClock({ clock, isStandalone: false, warn: this.#world.trace });
    const logClock: Clock = {
      nowMicros: time.correctedMicros,
      monotonicMs: () => clock.monotonicMs(),
      after: (delayMs, wake) => clock.after(delayMs, wake),
    };
    const random = this.#random.fork();
    // A log stores its commit index when it is flushed, so flush often.
    const settings = { ...logOptions, unflushedMaxBytes: random.pick([100, 300, 500]), ...this.#world.log };
    const folder = await openDataFolder({ path: folderPath, disk, clock: logClock, hash, settings, random });
    const { firstBatch, checkpoint } = await found(replicaId(this.id, hexOf(folder.diskId), 0));
    if (folder.log(metaGroup) === undefined) {
      await createMeta(folder, firstBatch);
      if (checkpoint) await folder.log(metaGroup)?.install(checkpoint);
    } else if (this.mustRebuildMeta) {
      const appendTimeMicros = firstBatch.appendTimeMicros + (this.getsPlaceholder ? 1 : 0);
      await folder.rebuild(newMetaLog({ ...firstBatch, appendTimeMicros }));
    }
    if (!isAlive()) return;
    this.mustRebuildMeta = false;
    const driver: RaftDriver = new RaftDriver({
      node: this.id,
      disk: hexOf(folder.diskId),
      incarnation: folder.incarnation,
      folder,
      clock,
      hash,
      settings: { ...lanSettings, ...this.#world.raft },
      net: network.netOf(() => peer),
      random: () => random.fraction(),
      broken,
    });
    const peer: Peer = {
      node: this.id,
      driver,
      get isAlive() {
        return isAlive();
      },
      run: (work) => clock.run(work),
    };
    network.peers.set(this.id, peer);
    const metaVoters = () => (driver.core.group(metaGroup)?.log.voters ?? []).map(nodeOf);
    time.follow({
      self: this.id,
      voters: metaVoters,
      ask: (id) => {
        const other = nodes.find((node) => node.id === id);
        return this.#call(clock, other, async () => other?.wallMicros).catch(() => undefined);
      },
    });
    const placer = new Placer();
    const anyNodes = (replicationFactor: number, writerAt: NodeId | undefined) => {
      const voters = nodes.filter((node) => !node.isObserver);
      if (writerAt !== undefined) {
        const request = {
          factor: replicationFactor,
          voters: voters.map(({ id }) => id),
          // As in a cluster that has many streams besides the few of a run.
          load: loadsOf(
            Array(ringMinReplicas).fill({ nodes: voters.map(({ id }) => id) }),
            streams.catalogue.placement.loads,
          ),
        };
        return placer.place(request, writerAt, clock.monotonicMs());
      }
      const first = random.between(0, voters.length - 1);
      return [...voters, ...voters].slice(first, first + replicationFactor).map(({ id }) => id);
    };
    const logs = new ClusterReplicas({
      driver,
      folder,
      isObserver: this.isObserver,
      shared: sharedLimits(defaultLimits),
      place: ({ replicationFactor }, _pending, writerAt) => {
        const chosen = anyNodes(replicationFactor, writerAt);
        // A real node chooses among the catalogue's voters. A node whose catalogue is rebuilt can't be a first voter.
        return chosen.some((node) => metaVoters().includes(node)) ? chosen : [this.id];
      },
      endLog: (group) => Promise.race([this.#endLog(group), timeout(clock, group)]),
      mayVoteUnasked: () => true,
      rebuilt: () => {},
      repairFailed: () => {},
      left: () => {},
    });
    const archive = this.#archive(clock, time, broken);
    const streams: LocalStreams = await openStreams({
      archive,
      logs,
      clock,
      broken,
      limits: defaultLimits,
      thresholds: { ...defaultThresholds, ...this.#world.thresholds },
      defaults: builtInSettings,
      time,
      useFeature: async (feature): Promise<void> => {
        if (!streams.catalogue.uses(feature)) await streams.meta.append({ kind: "featureUsed", feature });
      },
      cluster: {
        mayTrimCatalogue: () => true,
        isLed: () => nodes.some((node) => node.leads(metaGroup) && this.#reaches(node)),
        isUp: () => true,
        nodes: () => [],
        isOlder: () => false,
        acceptsUptime: () => true,
        // Only a recovered stream asks, and none has a pause here.
        caughtUp: async () => {},
        // No only copy is repaired here.
        wake: async () => [],
        propose: (change) => {
          const leader = nodes.find((node) => node.leads(metaGroup) && this.#reaches(node));
          return this.#call(clock, leader, ({ streams }) => streams.meta.append(change));
        },
        renewAtLeader: (ids) => {
          const leader = nodes.find((node) => node.leads(metaGroup) && this.#reaches(node));
          return this.#call(clock, leader, ({ streams }) => streams.renew(ids));
        },
      },
      createOnAppend: false,
      retentionIntervalMs,
      nearLimit: () => {},
      clusterId: () => random.bytes(16),
      nowMicros: () => clock.nowMicros(),
    });
    if (!isAlive()) return;
    archive?.follow(
      streams,
      clusterLogs(streams, (id, role, work) => this.#askReplica(clock, random, { id, role }, work)),
    );
    // Its timers end with the clock of the process.
    new Reconciler({
      driver,
      streams,
      clock,
      logger,
      membership: { members: () => nodes.map((node) => this.#member(node)), onChange: () => () => {} },
      votersWanted: nodes.length,
      isObserver: this.isObserver,
      hasSeeds: true,
      settingsOf: async ({ creation }) => decodeCheckpoint(createdStateBytes(creation)).settings,
      canLead: async () => true,
      replaced: () => {},
    });
    this.process = Object.assign(peer, { folder, logs, streams, time, archive });
  }

  #archive(clock: Clock, time: AgreedClock, broken: (error: unknown) => void): NodeArchive | undefined {
    const { archive, trace } = this.#world;
    if (archive === undefined) return undefined;
    const notify: NodeArchiveOptions["notify"] = (activity, problem) =>
      trace(`${this.id} ${activity}: ${problem ?? "ok"}`);
    const store = archive.store.clientOf(clock);
    return new NodeArchive({ ...archive, store, clock, time, broken, notify, pause: async () => {} });
  }

  /** Asks a stream's leader, or any node that has a replica, however far behind it is. */
  #askReplica<T>(
    clock: Clock,
    random: SimRandom,
    { id, role }: { id: number; role: "any" | "leader" },
    work: (streams: LocalStreams) => Promise<T>,
  ): Promise<T> {
    const holders = this.#world.nodes.filter(
      (node) => node.process?.streams.byId(id)?.log.replica && (role === "any" || node.leads(id)),
    );
    const holder = holders[random.between(0, Math.max(holders.length - 1, 0))];
    return this.#call(clock, holder, ({ streams }) => work(streams)).catch((error: Error) => {
      if (error instanceof TailraceError) throw error;
      throw new TailraceError("not_ready", { what: `Cannot describe stream ${id}`, why: error.message, todo: "" });
    });
  }

  /** Runs `work` on another node. The request or the response is lost if a link is cut, or a process has ended. */
  #call<T>(clock: Clock, to: CatalogueNode | undefined, work: (process: CatalogueProcess) => Promise<T>): Promise<T> {
    const { timeline, network } = this.#world;
    const delayMs = network.plan.delayMaxMs / 2;
    const called = new Promise<T>((resolve, reject) => {
      const respond = (settle: () => void) => {
        if (to !== undefined && !network.isCut(to.id, this.id)) clock.after(delayMs, settle);
      };
      timeline.after(delayMs, () => {
        const process = to?.process;
        if (process === undefined || network.isCut(this.id, process.node)) return;
        process.run(() =>
          work(process).then(
            (response) => respond(() => resolve(response)),
            (error: unknown) => respond(() => reject(error)),
          ),
        );
      });
    });
    return Promise.race([called, timeout(clock, metaGroup, to === undefined ? 100 : callMaxMs)]);
  }

  /** Closes a log at its leader, if this node can reach one. */
  async #endLog(group: number): Promise<number> {
    const reached = this.#world.nodes.filter((node) => this.#reaches(node) && !node.isPaused);
    for (const node of reached) node.process?.driver.group(group)?.requestLeader();
    const replica = reached.find((node) => node.leads(group))?.process?.streams.byId(group)?.log.replica;
    if (replica === undefined) throw new NotLeaderError(group, null);
    return await replica.end();
  }

  #reaches({ id, process }: CatalogueNode): boolean {
    return process !== undefined && !this.#world.network.isCut(this.id, id);
  }

  #member(node: CatalogueNode): Member {
    const state = this.#reaches(node) ? "alive" : "dead";
    const { id } = node;
    const role = node.isObserver ? "observer" : "voter";
    return { id, state, isSelf: node === this, role, peerAddress: "", apiUrl: "", region: "", version: "" };
  }
}

function timeout(clock: Clock, group: number, ms = callMaxMs): Promise<never> {
  return new Promise((_, reject) => clock.after(ms, () => reject(new NotLeaderError(group, null))));
}
