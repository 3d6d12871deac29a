/**
 * A simulated node that runs the real catalogue: `_meta`, the streams in it, and the reconciler. Only gossip and the
 * forwarding of requests are left out.
 * @module
 */
import { pino } from "pino";
import type { Disk } from "../../host/disk.ts";
import { systemHash as hash } from "../../host/hash.ts";
import { openDataFolder } from "../../log/data-folder.ts";
import type { DataFolder } from "../../log/state/types.ts";
import { createMeta, newMetaLog } from "../../membership/meta-creation.ts";
import { defaultLimits } from "../../model/limits.ts";
import type { Member } from "../../model/member.ts";
import { Reconciler } from "../../placement/reconciler.ts";
import { lanSettings, type NodeId, type ReplicaId, replicaId } from "../../raft/types.ts";
import { ClusterReplicas } from "../../replica/cluster-replicas.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { RaftDriver } from "../../replica/raft-driver.ts";
import { sharedLimits } from "../../replica/replica.ts";
import { NotLeaderError } from "../../replica/replica-errors.ts";
import { type LocalStreams, openStreams } from "../../stream/local-streams.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { builtInSettings } from "../../stream/settings.ts";
import { createdStateBytes, decodeCheckpoint } from "../../wire/checkpoint.ts";
import { logOptions } from "../cluster/draw-plan.ts";
import type { Peer, SimNetwork } from "../cluster/network.ts";
import { folderPath, volumeBytes } from "../cluster/node.ts";
import { SimDisk, type Tally } from "../disk.ts";
import type { SimRandom } from "../random.ts";
import { SimClock, type Timeline } from "../timeline.ts";
import type { Founding } from "./founding.ts";

/** State that all nodes of a run share. */
export interface CatalogueWorld {
  readonly timeline: Timeline;
  readonly network: SimNetwork;
  readonly nodes: readonly CatalogueNode[];
  readonly tally: Tally;
  readonly trace: (line: string) => void;
  /** Fails the run. */
  readonly fail: (error: unknown) => void;
  /** Resolves once every node has reported its replica of `_meta`. */
  readonly found: (self: ReplicaId) => Promise<Founding>;
}

/** A running process. */
export interface CatalogueProcess extends Peer {
  readonly folder: DataFolder;
  readonly streams: LocalStreams;
}

const logger = pino({ enabled: false });

export class CatalogueNode {
  readonly id: NodeId;
  /** Undefined while the node is down or starting. */
  process: CatalogueProcess | undefined;
  /** The next start replaces `_meta` with an empty log, as it does if `_meta` is corrupt. */
  mustRebuildMeta = false;
  readonly #world: CatalogueWorld;
  readonly #random: SimRandom;
  readonly #disk: SimDisk;
  #kill: (() => void) | undefined;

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
    this.#open(disk, isAlive, broken).catch(broken);
  }

  /** Kills the process. After a power cut, its unsynced writes may be lost. */
  crash({ isPowerCut }: { isPowerCut: boolean }): void {
    const { network, trace } = this.#world;
    trace(`--- ${this.id} ${isPowerCut ? "loses power" : "is killed"}`);
    this.#kill?.();
    this.#kill = undefined;
    this.process = undefined;
    const peer = network.peers.get(this.id);
    peer?.driver.stop();
    if (peer) network.ended(peer);
    if (isPowerCut) this.#disk.powerCut();
  }

  leads(group: number): boolean {
    return this.process?.driver.core.group(group)?.role.kind === "leader";
  }

  async #open(disk: Disk, isAlive: () => boolean, broken: (error: unknown) => void): Promise<void> {
    const { timeline, network, nodes, found } = this.#world;
    const clock = new SimClock(timeline, isAlive);
    const random = this.#random.fork();
    // A log stores its commit index when it is flushed, so flush often.
    const settings = { ...logOptions, unflushedMaxBytes: random.pick([100, 300, 500]) };
    const folder = await openDataFolder({ path: folderPath, disk, clock, hash, settings, random });
    const { firstBatch, checkpoint } = await found(replicaId(this.id, hexOf(folder.diskId), 0));
    if (folder.log(metaGroup) === undefined) {
      await createMeta(folder, firstBatch);
      if (checkpoint) await folder.log(metaGroup)?.install(checkpoint);
    } else if (this.mustRebuildMeta) await folder.rebuild(newMetaLog(firstBatch));
    if (!isAlive()) return;
    this.mustRebuildMeta = false;
    const driver: RaftDriver = new RaftDriver({
      node: this.id,
      disk: hexOf(folder.diskId),
      incarnation: folder.incarnation,
      folder,
      clock,
      hash,
      settings: lanSettings,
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
      run: (work) => {
        if (isAlive()) work();
      },
    };
    network.peers.set(this.id, peer);
    const logs = new ClusterReplicas({
      driver,
      folder,
      isObserver: false,
      shared: sharedLimits(defaultLimits),
      place: ({ replicationFactor }) => {
        const first = random.between(0, nodes.length - 1);
        return [...nodes, ...nodes].slice(first, first + replicationFactor).map(({ id }) => id);
      },
      endLog: (group) => this.#endLog(group),
      rebuilt: () => {},
      repairFailed: () => {},
      left: () => {},
    });
    const streams = await openStreams({
      logs,
      clock,
      broken,
      limits: defaultLimits,
      defaults: builtInSettings,
      useFeature: undefined,
      createOnAppend: false,
      retentionIntervalMs: 10_000,
      nearLimit: () => {},
      clusterId: () => random.bytes(16),
      nowMicros: () => clock.nowMicros(),
    });
    if (!isAlive()) return;
    // Its timers end with the clock of the process.
    new Reconciler({
      driver,
      streams,
      clock,
      logger,
      membership: { members: () => nodes.map((node) => this.#member(node)), onChange: () => () => {} },
      votersWanted: nodes.length,
      isObserver: false,
      hasSeeds: true,
      settingsOf: async ({ creation }) => decodeCheckpoint(createdStateBytes(creation)).settings,
      canLead: async () => true,
      replaced: () => {},
    });
    this.process = Object.assign(peer, { folder, streams });
  }

  /** Closes a log at its leader, if this node can reach one. */
  async #endLog(group: number): Promise<void> {
    const reached = this.#world.nodes.filter((node) => this.#reaches(node));
    for (const node of reached) node.process?.driver.group(group)?.requestLeader();
    const replica = reached.find((node) => node.leads(group))?.process?.streams.byId(group)?.log.replica;
    if (replica === undefined) throw new NotLeaderError(group, null);
    await replica.end();
  }

  #reaches({ id, process }: CatalogueNode): boolean {
    return process !== undefined && !this.#world.network.isCut(this.id, id);
  }

  #member(node: CatalogueNode): Member {
    const state = this.#reaches(node) ? "alive" : "dead";
    const { id } = node;
    return { id, state, isSelf: node === this, role: "voter", peerAddress: "", apiUrl: "", region: "", version: "" };
  }
}
