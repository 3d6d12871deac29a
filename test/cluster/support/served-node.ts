/**
 * A cluster node as clients see it: streams on real folders and ports, with forwarding to other nodes. It has no gossip
 * and no placement; the test lists the nodes.
 * @module
 */

import { pino } from "pino";
import { Registry } from "prom-client";
import { present } from "../../../src/base/assert.ts";
import { systemClock } from "../../../src/host/clock.ts";
import type { Disk } from "../../../src/host/disk.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { nodeDisk } from "../../../src/host/node-disk.ts";
import { systemRandom } from "../../../src/host/random.ts";
import type { Exchange } from "../../../src/http/exchange.ts";
import { Http2Client } from "../../../src/http/http2-client.ts";
import { openDataFolder } from "../../../src/log/data-folder.ts";
import type { DataFolder } from "../../../src/log/state/types.ts";
import { defaultLimits, type Limits } from "../../../src/model/limits.ts";
import { Forward } from "../../../src/peer/forward.ts";
import { PeerNetwork } from "../../../src/peer/peer-network.ts";
import { lanSettings, replicaId } from "../../../src/raft/types.ts";
import { creationOf } from "../../../src/replica/checkpoints.ts";
import { ClusterReplicas, newGroup } from "../../../src/replica/cluster-replicas.ts";
import { hexOf, replicaOf } from "../../../src/replica/core-batch.ts";
import { RaftDriver } from "../../../src/replica/raft-driver.ts";
import { sharedLimits } from "../../../src/replica/replica.ts";
import { NotLeaderError } from "../../../src/replica/replica-errors.ts";
import { emptyState } from "../../../src/replica/types.ts";
import { ClusterStreams } from "../../../src/routing/cluster-streams.ts";
import type { Api, ApiOptions } from "../../../src/server/api/api.ts";
import { StandaloneCluster } from "../../../src/server/api/standalone-cluster.ts";
import { type LocalStreams, openStreams } from "../../../src/stream/local-streams.ts";
import { metaGroup, metaName } from "../../../src/stream/meta-log.ts";
import { builtInSettings } from "../../../src/stream/settings.ts";
import { noneChosen } from "../../../src/wire/catalogue.ts";
import { createTestApi } from "../../support/api.ts";
import { randomOfRun } from "../../support/seeded.ts";
import { openPeerPort } from "./peer-port.ts";

/** The state that all nodes of a test cluster share. */
export interface TestCluster {
  /** The node ids. All are voters of `_meta`. */
  readonly ids: readonly string[];
  /** The parent of the nodes' data folders. */
  readonly path: string;
  /** The nodes of each new stream. Default: all. */
  place: () => readonly string[];
  readonly limits?: Partial<Limits>;
  /** Share of each disk that stays free, for nodes that start from now on. */
  freeSpaceReserve?: number;
  /** Maximum number of open calls per connection to a peer port, if it is not the default. */
  readonly peerCallsMax?: number;
  /** The disk of nodes that start from now on. Default: the real one. */
  disk?: Disk;
  /** Stands for the gate of features, which these nodes lack. */
  useFeature?: () => Promise<void>;
  /** Called with each request that a node receives by forwarding. */
  onForwarded?: (exchange: Exchange) => void;
  /** URLs of the peer ports and API ports, by node id. */
  readonly peerUrls: Map<string, string>;
  readonly apiUrls: Map<string, string>;
}

/** Creates the folders of a cluster, each with `_meta`. */
export async function newCluster(
  path: string,
  ids: readonly string[],
  limits: Partial<Limits> = {},
): Promise<TestCluster> {
  const folders = new Map<string, DataFolder>();
  for (const id of ids) folders.set(id, await openFolder(`${path}/${id}`, id));
  const voters = [...folders].map(([id, { diskId }]) => replicaOf(replicaId(id, hexOf(diskId), 0)));
  const part = {
    ...{ name: metaName, settings: { version: 1, ...builtInSettings }, ...emptyState },
    catalogue: { clusterId: new Uint8Array(16).fill(7), streams: [], chosen: noneChosen },
  };
  const creation = creationOf(part, 0, voters);
  for (const folder of folders.values()) {
    await folder.create(newGroup({ group: metaGroup, creation, appendTimeMicros: 1 })).made;
    await folder.close();
  }
  return { ids, path, limits, place: () => ids, peerUrls: new Map(), apiUrls: new Map() };
}

function openFolder(path: string, nodeId: string, freeSpaceReserve = 0.01, disk = nodeDisk()): Promise<DataFolder> {
  return openDataFolder({
    ...{ path, nodeId, disk, clock: systemClock, hash: systemHash, random: systemRandom },
    settings: { journalFiles: 4, journalFileBytes: 1 << 20, arenaBytes: 1 << 20, freeSpaceReserve },
  });
}

export class ServedNode {
  readonly id: string;
  readonly driver: RaftDriver;
  readonly local: LocalStreams;
  readonly streams: ClusterStreams;
  readonly url: string;
  readonly #folder: DataFolder;
  readonly #network: PeerNetwork;
  readonly #forward: Forward;
  readonly #api: Api;
  readonly #closePort: () => Promise<void>;

  private constructor(parts: {
    readonly id: string;
    readonly driver: RaftDriver;
    readonly local: LocalStreams;
    readonly streams: ClusterStreams;
    readonly url: string;
    readonly folder: DataFolder;
    readonly network: PeerNetwork;
    readonly forward: Forward;
    readonly api: Api;
    readonly closePort: () => Promise<void>;
  }) {
    this.id = parts.id;
    this.driver = parts.driver;
    this.local = parts.local;
    this.streams = parts.streams;
    this.url = parts.url;
    this.#folder = parts.folder;
    this.#network = parts.network;
    this.#forward = parts.forward;
    this.#api = parts.api;
    this.#closePort = parts.closePort;
  }

  /**
   * Starts a node of a cluster.
   * @param incarnation How many times the node has been started.
   * @param access Authentication and permissions. Without them the node is open to everyone.
   */
  static async start(
    cluster: TestCluster,
    id: string,
    incarnation = 1,
    access: Partial<Pick<ApiOptions, "tokens" | "permissions" | "openCalls">> = {},
  ): Promise<ServedNode> {
    const limits = { ...defaultLimits, ...cluster.limits };
    const folder = await openFolder(`${cluster.path}/${id}`, id, cluster.freeSpaceReserve, cluster.disk);
    const way = {
      ...{ clusterId: "test", node: id },
      addressOf: (node: string) => cluster.peerUrls.get(node),
      connect: (address: string) => new Http2Client(address, { clock: systemClock }),
    };
    const endLog = (group: number) => logs.replica(group)?.end() ?? Promise.reject(new NotLeaderError(group, null));
    const network = new PeerNetwork(
      { clock: systemClock, ...way, hash: systemHash, isLost: () => false, onProtocolError: () => {}, endLog },
      () => driver,
    );
    const driver: RaftDriver = new RaftDriver({
      ...{ node: id, disk: hexOf(folder.diskId), incarnation, folder, net: network },
      ...{ clock: systemClock, hash: systemHash, random: randomOfRun, settings: lanSettings },
    });
    const logs = new ClusterReplicas({
      ...{ driver, folder, isObserver: false, shared: sharedLimits(limits), place: () => cluster.place() },
      endLog: (group, replica) => streams.endLog(group, replica),
      rebuilt: () => {},
      repairFailed: () => {},
      left: () => {},
    });
    const local = await openStreams({
      ...{ logs, limits, defaults: builtInSettings, createOnAppend: true, clock: systemClock },
      ...{
        retentionIntervalMs: 2 ** 31 - 1,
        nearLimit: () => {},
        clusterId: () => new Uint8Array(16),
        nowMicros: () => 1,
      },
      broken: (error) => driver.broken(error),
      useFeature: cluster.useFeature ?? (() => Promise.reject(new Error("these nodes have no gate"))),
    });
    const forward = new Forward({
      ...{ ...way, clock: systemClock, answerMaxMs: limits.forwardMaxMs },
      apiUrlOf: (node) => cluster.apiUrls.get(node) ?? "",
    });
    const streams: ClusterStreams = new ClusterStreams({
      ...{ local, peers: forward, clock: systemClock, limits, createOnAppend: true },
      holders: (group) => local.catalogue.nodesOf(group),
      ...{ isAlive: () => true, onMembers: () => () => {} },
    });
    // Requests about the cluster itself are not tested here.
    const standalone = {
      id,
      clusterId: "",
      apiUrl: "",
      version: "",
      streams: local,
      health: () => ({ kind: "serving" }) as const,
    };
    const serving = { kind: "serving", streams, cluster: new StandaloneCluster(standalone) } as const;
    const api = createTestApi({
      ...{
        state: () => serving,
        limits,
        newStreamSettings: builtInSettings,
        clock: systemClock,
        version: "0.0.0-test",
        ...access,
      },
      ...{ logger: pino({ level: "error" }), registry: new Registry(), settings: { drainGraceMs: 500 } },
    });
    const { url } = await api.listen({ host: "127.0.0.1", port: 0 });
    const serveForwarded = (exchange: Exchange) => {
      cluster.onForwarded?.(exchange);
      api.serve(exchange);
    };
    const port = await openPeerPort(network, serveForwarded, cluster.peerCallsMax);
    cluster.peerUrls.set(id, port.url);
    cluster.apiUrls.set(id, url);
    return new ServedNode({ id, driver, local, streams, url, folder, network, forward, api, closePort: port.close });
  }

  /** Whether it leads a stream. A follower may not know a new stream yet. */
  leads(name: string): boolean {
    return this.local.has(name) && this.local.get(name).log.replica?.status.leadership.kind === "here";
  }

  /** Whether it has a stream's log. */
  has(name: string): boolean {
    return this.local.list({ prefix: name, limit: 1 }).streams[0]?.log.replica !== undefined;
  }

  /** Whether its data folder has a log for a group. */
  holds(group: number): boolean {
    return this.#folder.log(group) !== undefined;
  }

  /** The digest of a stream's committed batches on this node. */
  async digest(name: string): Promise<string> {
    const { index, digest } = await present(this.local.get(name).log.replica, "it is held here").commitPosition();
    return `${index} ${hexOf(digest)}`;
  }

  /** Stops it abruptly, like a killed process. */
  async kill(): Promise<void> {
    this.driver.stop();
    this.#network.close();
    this.#forward.close();
    await this.#closePort();
    this.local.stop();
    await this.#api.close();
    await this.#folder.close();
  }
}
