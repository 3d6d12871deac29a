/**
 * A machine with its disk, and a supervisor that keeps a real node running on it.
 * @module
 */
import { pino } from "pino";
import { HintedError } from "../../base/hinted-error.ts";
import type { Disk } from "../../host/disk.ts";
import { DataFolderError, DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import { createNodeOn } from "../../node/create-node.ts";
import type { NodeHost } from "../../node/host.ts";
import type { NodeOptions, TailraceNode } from "../../node/options.ts";
import type { SimRandom } from "../common/random.ts";
import { SimDisk } from "../storage/disk.ts";
import { FolderNode } from "../storage/folder-node.ts";
import type { SimStore } from "../storage/store.ts";
import type { SimNetwork } from "./network.ts";
import { Process, type World } from "./world.ts";

export const dataFolder = "/data";
export const apiPort = 8400;
export const peerPort = 8401;

const errorLevel = 50;
const volumeBytes = 1 << 30;
const pushKey = new TextEncoder().encode(`${"k".repeat(43)}=`);
/** Events that only a node's metrics show. */
const countedMetrics = {
  tailrace_streams_dropped_total: "a stream's objects were dropped",
  tailrace_catalogue_pages_total: "a page of the catalogue was written",
};

export interface Site {
  readonly world: World;
  readonly network: SimNetwork;
  readonly archive: SimStore;
  optionsOf(machine: Machine): NodeOptions;
}

interface Running {
  readonly process: Process;
  readonly end: () => void;
}

export class Machine {
  readonly name: string;
  readonly address: string;
  readonly disk: SimDisk;
  /** The id that the node is started with. */
  nodeId: string;
  role: "voter" | "observer" = "voter";
  /** Set once the operator has enlarged the journal. */
  journalFileBytes: number | undefined;
  skewMs = 0;
  /** How often its disk was replaced. */
  disks = 0;
  powerCuts = 0;
  /** Whether the operator wants the node to run. */
  isOn = false;
  /** Why the node has exited, if a restart can't help. */
  rejection: DataFolderError | undefined;
  /** The latest line of the node's log that names a command, and is an error or says why the node doesn't start. */
  advice = "";
  /** The node's process, since when it runs, and the node once it serves. */
  server: (Running & { sinceMs: number; node?: TailraceNode; stopped?: Promise<void> }) | undefined;
  readonly #site: Site;
  readonly #random: SimRandom;
  readonly #processes = new Set<Running>();
  #outages = 0;
  /** Of the latest process of the node, until `tally`. */
  #registry: Parameters<NodeHost["registerMetrics"]>[0] | undefined;

  constructor(site: Site, name: string, address: string) {
    const { world } = site;
    this.#site = site;
    this.name = name;
    this.nodeId = name;
    this.address = address;
    this.#random = world.randomFor(`machine ${name}`);
    const { timeline, tally } = world;
    this.disk = new SimDisk({ timeline, tally, random: world.randomFor(`disk ${name}`), totalBytes: volumeBytes });
    let lastTable = "";
    this.disk.onWrite = (path, parts) => {
      if (path !== lastTable && path.includes("/journal/packed.")) {
        lastTable = path;
        world.count("a table of logs was written");
      }
      for (const part of parts) world.wrote(part);
    };
  }

  get url(): string {
    return `http://${this.address}:${apiPort}`;
  }

  get hasData(): boolean {
    return this.disk.find(`${dataFolder}/id`) !== undefined;
  }

  switchOn(): void {
    this.isOn = true;
    this.rejection = undefined;
    this.#supervise();
  }

  async switchOff(): Promise<void> {
    this.isOn = false;
    this.rejection = undefined;
    await this.stop();
  }

  /** Keeps the supervisor from starting the node until the returned function is called. */
  beginOutage(): () => void {
    this.#outages++;
    return () => {
      this.#outages--;
      this.#supervise();
    };
  }

  /** SIGTERM. Like Kubernetes, it kills a node that hasn't ended in time. */
  async stop(): Promise<void> {
    const { server } = this;
    if (server?.node === undefined) return server?.end();
    const { node, process, end } = server;
    const { world } = this.#site;
    server.stopped ??= new Promise<void>((resolve) => {
      const check = (leftMs: number) => {
        if (process.isAlive && leftMs > 0) world.app.after(100, () => check(leftMs - 100));
        else resolve(end());
      };
      check(30_000);
      process.call(() => node.close()).then(end, (error) => this.#exited(server, error));
    });
    await server.stopped;
  }

  kill(): void {
    this.server?.end();
  }

  /** Kills the node in the middle of an event loop iteration, just before it writes to a socket. */
  killAtWrite(): void {
    const { server } = this;
    if (server === undefined) return;
    server.process.beforeWrite = server.end;
    this.#site.world.app.after(200, server.end);
  }

  /** Resolves just after the node's next write to a socket, or after two seconds. */
  nextWrite(): Promise<void> {
    const { app } = this.#site.world;
    const process = this.server?.process;
    return new Promise((resolve) => {
      app.after(2_000, resolve);
      if (process === undefined || process.beforeWrite) return;
      process.beforeWrite = () => {
        process.beforeWrite = undefined;
        app.post(resolve);
      };
    });
  }

  cutPower(): void {
    for (const { end } of this.#processes) end();
    this.powerCuts++;
    this.disk.powerCut();
  }

  /** Replaces the disk of a machine without processes. */
  insertDisk(image = new FolderNode()): void {
    this.disks++;
    this.disk.restoreCopy(image);
  }

  /** Adds the events of the node's latest process to the run's tally. */
  async tally(): Promise<void> {
    const registry = this.#registry;
    this.#registry = undefined;
    for (const [name, event] of Object.entries(countedMetrics)) {
      const [series] = (await registry?.getSingleMetric(name)?.get())?.values ?? [];
      if (series?.value) this.#site.world.tally.set(event, (this.#site.world.tally.get(event) ?? 0) + series.value);
    }
  }

  /** Runs a command on this machine. Resolves with "killed" if its process ends first. */
  command<T>(work: (host: NodeHost) => Promise<T>, killAfterMs?: number): Promise<T | "killed"> {
    return new Promise((resolve, reject) => {
      const { app } = this.#site.world;
      const { process, host, end } = this.#spawn("command", () => app.post(() => resolve("killed")));
      if (killAfterMs !== undefined) app.after(killAfterMs, end);
      process
        .call(() => work(host))
        .then(resolve, reject)
        .finally(end);
    });
  }

  #supervise(): void {
    if (!this.isOn || this.#outages > 0 || this.server || this.rejection) return;
    const { world } = this.#site;
    const { process, host, end } = this.#spawn("node", () => {
      this.server = undefined;
      world.app.after(this.#random.skewed(50, 3_000), () => this.#supervise());
    });
    const server: NonNullable<Machine["server"]> = { process, end, sinceMs: world.nowMs };
    this.server = server;
    world.trace?.(`${this.name} starts`);
    const logger = pino({ level: "info", base: null }, { write: (line) => this.#logged(line) });
    const options = { ...this.#site.optionsOf(this), logger };
    process
      .call(async () => {
        server.node = await createNodeOn(host, options);
        server.sinceMs = world.nowMs;
        throw await server.node.failed;
      })
      .catch((error) => this.#exited(server, error));
  }

  #exited({ process, end }: Running, error: Error): void {
    if (!process.isAlive) return;
    const { world } = this.#site;
    world.tell(`${this.name} exits: ${error.message}${error instanceof HintedError ? `. ${error.todo}` : ""}`);
    if (error instanceof HintedError) this.advice = error.todo;
    if (error instanceof DataFolderError) this.rejection = error;
    else if (!(error instanceof DiskError || error instanceof NoSpaceError || error instanceof HintedError)) {
      world.fail(new Error(`a node has crashed: ${error.stack}`));
    }
    end();
  }

  #logged(line: string): void {
    const { world } = this.#site;
    const { level, msg, err } = JSON.parse(line);
    if ((level >= errorLevel || !this.server?.node) && msg.includes('"tailrace ')) this.advice = msg;
    world.trace?.(`    ${this.name}: ${msg}${err ? ` (${err.message})` : ""}`);
    if (/^(AssertionError|TypeError|ReferenceError)$/.test(err?.type))
      world.fail(`a node has logged a bug: ${err.stack}`);
  }

  #spawn(what: string, onEnded: () => void): Running & { readonly host: NodeHost } {
    const { world, network, archive } = this.#site;
    const process = new Process(world, `the ${what} on ${this.name}`);
    process.skewMs = () => this.skewMs;
    const attached = this.disk.attach(process.handle);
    attached.onCall = () => process.uses("the disk");
    const running = {
      process,
      end: () => {
        if (!this.#processes.delete(running)) return;
        process.isAlive = false;
        attached.kill();
        network.ended(process);
        onEnded();
      },
    };
    this.#processes.add(running);
    const disk: Disk = {
      open: (path, options) => attached.open(path, options),
      list: (path) => attached.list(path),
      makeFolder: (path) => attached.makeFolder(path),
      rename: (from, to) => attached.rename(from, to),
      remove: (path) => attached.remove(path),
      syncFolder: (path) => attached.syncFolder(path),
      space: (path) => attached.space(path),
      lock: (path) => attached.lock(path),
    };
    const random = this.#random.fork();
    const host: NodeHost = {
      clock: process,
      random: { bytes: (count) => random.bytes(count), fraction: () => random.fraction() },
      disk,
      timedDisk: () => disk,
      readFile: async () => pushKey,
      network: network.of(process, this.address),
      memoryLimitBytes: () => 4 * 2 ** 30,
      costlyFileSystem: () => undefined,
      openStore: async () => ({ ...archive.clientOf(process), close() {} }),
      registerMetrics: (registry) => {
        void this.tally();
        this.#registry = registry;
      },
    };
    return { ...running, host };
  }
}
