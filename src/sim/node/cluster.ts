/**
 * The machines of a run, and the clients' way to them.
 * @module
 */
import type { Transport } from "@connectrpc/connect";
import { present } from "../../base/assert.ts";
import { sendPipelined } from "../../client/append/pipelined-sender.ts";
import { connect, type Tailrace } from "../../client/index.ts";
import { createFetchTransport } from "../../client/transport/fetch-transport.ts";
import { connectionWindowBytes, postOver } from "../../client/transport/http2-post.ts";
import { Http2Client } from "../../http/http2-client.ts";
import type { NodeOptions } from "../../node/options.ts";
import type { SimRandom } from "../common/random.ts";
import { SimStore } from "../storage/store.ts";
import { LateRequests } from "./late-requests.ts";
import { apiPort, dataFolder, Machine, peerPort, type Site } from "./machine.ts";
import { SimNetwork } from "./network.ts";
import type { World } from "./world.ts";

/** All addresses are local, so a socket that escaped the simulation would reach no other machine. */
export const appAddress = "127.0.2.1";

/** Small sizes make a short run archive its streams, in several pieces and pages. */
export const archive = {
  location: "s3://bucket/archive",
  sweepIntervalMs: 10_000,
  sizes: { pieceBytes: 700, pageEntries: 3, sealedMinBytes: 1_200 },
};

export interface Shape {
  /** The nodes at the start. */
  readonly voters: number;
  readonly observers: number;
  /** Machines that the operator may add. */
  readonly spares: number;
  /** The only node starts without a peer port. */
  readonly isStandalone: boolean;
}

export class Cluster implements Site {
  readonly world: World;
  readonly network: SimNetwork;
  readonly lateRequests: LateRequests;
  readonly archive: SimStore;
  readonly machines: readonly Machine[];
  /** The machines that belong to the cluster, whether they run or not. */
  readonly members = new Set<Machine>();
  isStandalone: boolean;
  /** Set while nodes may form a new cluster. */
  bootstrapExpect: number | undefined;
  readonly faults = { begun: 0, ended: 0, lastEndMs: 0 };
  /** How many partitions have begun. */
  partitions = 0;
  forbidsFaults = false;
  /** The last time at which the clients may not have reached some node. */
  clientsCutUntilMs = Number.NEGATIVE_INFINITY;
  #voters: number;
  #soleVoterAtMs = Number.NEGATIVE_INFINITY;
  /** The node options of the workloads. */
  readonly #options: Partial<NodeOptions>;
  readonly #shape: Shape;

  constructor(world: World, shape: Shape, options: Partial<NodeOptions>) {
    this.world = world;
    this.network = new SimNetwork(world);
    this.lateRequests = new LateRequests(world);
    this.archive = new SimStore(world, world.randomFor("archive"));
    this.isStandalone = shape.isStandalone;
    this.#shape = shape;
    this.#voters = shape.voters;
    const random = world.randomFor("settings");
    // Small sizes make a short run flush its logs and reuse its journal files.
    const log = {
      journalUnitBytes: 4096,
      journalFileBytes: random.pick([64, 128, 256]) << 10,
      unflushedMaxBytes: random.pick([512, 4096, 65_536]),
      relocateMaxBytes: random.pick([256, 4096]),
      arenaBytes: 0,
    };
    const usual = { retentionIntervalMs: 2_000, limits: { streamsMax: 200 } };
    // An archive changes how replicas find the start of a stream, even if no stream uses it.
    this.#options = { ...usual, ...(random.chance(0.3) && { archive }), ...options, log: { ...log, ...options.log } };
    const { voters, observers, spares } = shape;
    this.machines = Array.from({ length: voters + observers + spares }, (_, at) => {
      const machine = new Machine(this, String.fromCharCode(97 + at), `127.0.1.${at + 1}`);
      if (at >= voters && at < voters + observers) machine.role = "observer";
      return machine;
    });
  }

  /** The number of voters, as far as the operator knows. */
  get voters(): number {
    return this.#voters;
  }

  set voters(count: number) {
    this.#soleVoterAtMs = this.soleVoterAtMs;
    this.#voters = count;
  }

  /** The last time at which there was only one voter. */
  get soleVoterAtMs(): number {
    return this.#voters <= 1 ? this.world.nowMs : this.#soleVoterAtMs;
  }

  /** Starts the first nodes, and resolves when they are ready. */
  async found(): Promise<void> {
    const { voters, observers } = this.#shape;
    const first = this.machines.slice(0, voters + observers);
    this.bootstrapExpect = voters;
    for (const machine of first) this.members.add(machine);
    for (const machine of first) machine.switchOn();
    for (const machine of first) {
      while (machine.server?.node === undefined) await this.world.sleep(100);
      const { process, node } = machine.server;
      await process.call(() => node.ready);
    }
    this.bootstrapExpect = undefined;
  }

  optionsOf(machine: Machine): NodeOptions {
    const { address: host, nodeId, role, journalFileBytes } = machine;
    const { bootstrapExpect } = this;
    const options = {
      ...this.#options,
      ...(journalFileBytes && { log: { ...this.#options.log, journalFileBytes } }),
      dataFolder,
      nodeId,
      listen: { host, port: apiPort },
      insecure: { noTls: true, noAuthentication: true },
    };
    if (this.isStandalone) return options;
    const others = [...this.members].filter((other) => other !== machine);
    const isFirst = bootstrapExpect === 1 && role === "voter";
    const cluster = {
      peerListen: { host, port: peerPort },
      seeds: isFirst ? [] : others.map(({ address }) => `${address}:${peerPort}`),
      region: "",
      role,
      votersWanted: Math.max(this.#shape.voters, 3),
      ...(bootstrapExpect !== undefined && role === "voter" && { bootstrapExpect }),
    };
    return { ...options, cluster };
  }

  /** The members that the operator wants to run. */
  get running(): Machine[] {
    return [...this.members].filter(({ isOn }) => isOn);
  }

  machineOf(nodeId: string): Machine {
    const machine = [...this.members, ...this.machines].find((one) => one.nodeId === nodeId);
    return present(machine, `there is a node ${nodeId}`);
  }

  /**
   * A client of an application, with the addresses of all machines in some order.
   * @param option With `transport`, the client neither pipelines nor joins appends.
   */
  connect(random: SimRandom, option = random.pick(["http", "transport"])): Tailrace {
    const urls = random.shuffled(this.machines).map(({ url }) => url);
    const transportTo = (baseUrl: string) => {
      const http2 = this.#http2To(baseUrl);
      const post = this.lateRequests.before((url, request) => {
        if (url.endsWith("/AppendMany")) this.world.count("appends were joined in an AppendMany");
        return postOver(http2, url, request);
      });
      return createFetchTransport({ baseUrl, post });
    };
    const http = option === "http" ? { http: { transportTo, pipeline: sendPipelined } } : { transport: transportTo };
    return connect(urls, { ...http, waitForNode: true });
  }

  /** Calls one node. */
  async through<T>(url: string, call: (client: Tailrace) => Promise<T>): Promise<T> {
    const http2 = this.#http2To(url);
    try {
      return await call(connect(url, { transport: this.transportTo(url, http2) }));
    } finally {
      http2.close();
    }
  }

  transportTo(baseUrl: string, http2 = this.#http2To(baseUrl)): Transport {
    return createFetchTransport({ baseUrl, post: (url, request) => postOver(http2, url, request) });
  }

  #http2To(url: string): Http2Client {
    const { app } = this.world;
    return new Http2Client(url, { clock: app, sockets: this.network.of(app, appAddress), connectionWindowBytes });
  }
}
