/**
 * Runs a node in a separate process, and measures its resource usage.
 * @module
 */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { getSecurely } from "../../test/support/certificates.ts";

export const host = "127.0.0.1";
/** Enough for 100,000 streams after a crash. */
const readyMaxMs = 600_000;
const logShownBytes = 8_000;
const ticksPerS = Number(execFileSync("getconf", ["CLK_TCK"], { encoding: "utf8" }));
const sources = fileURLToPath(new URL("../../", import.meta.url));

/** The location of a node. */
export interface NodePlace {
  readonly port: number;
  readonly peerPort: number;
  readonly folder: string;
  /** The sources to run. Defaults to this checkout. */
  readonly sources?: string;
  /** The CAs of its certificate, in PEM. If absent, the node doesn't use TLS. */
  readonly ca?: string;
}

export class BenchNode {
  readonly name: string;
  readonly url: string;
  readonly peerPort: number;
  readonly data: string;
  readonly #words: readonly string[];
  readonly #main: string;
  readonly #ca: string | undefined;
  #child: ChildProcess;
  #ended: Promise<void> = Promise.resolve();

  constructor(name: string, place: NodePlace, args: readonly string[]) {
    this.name = name;
    this.url = `${place.ca === undefined ? "http" : "https"}://${host}:${place.port}`;
    this.peerPort = place.peerPort;
    this.data = path.join(place.folder, name);
    this.#words = ["serve", "--data", this.data, "--listen", `${host}:${place.port}`, "--node-id", name, ...args];
    this.#ca = place.ca;
    this.#main = path.join(place.sources ?? sources, "src/cli/main.ts");
    this.#child = this.#spawn();
    process.once("exit", () => this.#child.kill("SIGKILL"));
  }

  /** Restarts the node after it has exited. */
  start(): void {
    this.#child = this.#spawn();
  }

  #spawn(): ChildProcess {
    const log = fs.openSync(`${this.data}.log`, "a");
    const child = spawn(process.execPath, [this.#main, ...this.#words], {
      stdio: ["ignore", log, log],
      env: { ...process.env, UV_THREADPOOL_SIZE: "16", TAILRACE_STREAM_CREATIONS_MAX_PER_S: "none" },
    });
    fs.closeSync(log);
    this.#ended = new Promise((resolve) => child.once("exit", () => resolve()));
    return child;
  }

  /** Resolves when the node is ready. */
  async ready(): Promise<void> {
    const beginMs = performance.now();
    while (this.isRunning && performance.now() - beginMs < readyMaxMs) {
      if (await this.#isReady()) return;
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
    const what = this.isRunning ? `was not ready within ${readyMaxMs} ms` : "has exited";
    throw new Error(`${this.name} ${what}: ${fs.readFileSync(`${this.data}.log`, "utf8").slice(-logShownBytes)}`);
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  async #isReady(): Promise<boolean> {
    const url = `${this.url}/readyz`;
    if (this.#ca !== undefined) {
      const answer = await getSecurely(url, { ca: this.#ca }).catch(() => undefined);
      return answer?.status === 200;
    }
    const answer = await fetch(url).catch(() => undefined);
    await answer?.arrayBuffer();
    return answer?.ok === true;
  }

  async end(signal: "SIGKILL" | "SIGTERM"): Promise<void> {
    this.#child.kill(signal);
    await this.#ended;
  }

  /** CPU time used so far, in seconds. */
  cpuS(): number {
    return cpuS(this.#child.pid);
  }

  /** Anonymous memory, in bytes. */
  residentBytes(): number {
    return residentBytes(this.#child.pid);
  }

  /** Total size of the node's segments, in bytes. */
  segmentBytes(): number {
    const groups = path.join(this.data, "groups");
    if (!fs.existsSync(groups)) return 0;
    const files = fs.readdirSync(groups, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".log"));
    return files.reduce(
      (sum, name) => sum + (fs.statSync(path.join(groups, name), { throwIfNoEntry: false })?.size ?? 0),
      0,
    );
  }
}

/** The CPU time of a process, in seconds. */
export function cpuS(pid: number | undefined): number {
  const fields = fs.readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]?.split(" ") ?? [];
  return (Number(fields[11]) + Number(fields[12])) / ticksPerS;
}

/** The anonymous memory of a process, which excludes file-backed pages. */
export function residentBytes(pid: number | undefined): number {
  const [, kibibytes = "0"] = /^RssAnon:\s+(\d+) kB/m.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
  return 1024 * Number(kibibytes);
}

/** Starts a standalone node, without a peer port. */
export async function startStandalone(folder: string, args: readonly string[] = []): Promise<BenchNode> {
  const node = await spawnStandalone(folder, args);
  await node.ready();
  return node;
}

/** Like `startStandalone`, but doesn't wait for the node. */
export async function spawnStandalone(folder: string, args: readonly string[]): Promise<BenchNode> {
  const [port = 0] = await freePorts(host, 1);
  return new BenchNode("alone", { port, peerPort: 0, folder }, args);
}

/**
 * Starts a cluster of three nodes, and waits until they are ready.
 * @param from The sources to run. Defaults to this checkout.
 * @param args More arguments of `serve`.
 */
export async function startThree(folder: string, from?: string, args: readonly string[] = []): Promise<BenchNode[]> {
  const nodes = await spawnThree(folder, args, from);
  await Promise.all(nodes.map((node) => node.ready()));
  return nodes;
}

/** Like `startThree`, but doesn't wait for the nodes. */
export async function spawnThree(folder: string, args: readonly string[], from?: string): Promise<BenchNode[]> {
  const names = ["n1", "n2", "n3"];
  const ports = await keptPorts(folder, 2 * names.length);
  const places = names.map((name, i) => ({
    name,
    folder,
    port: ports[2 * i] ?? 0,
    peerPort: ports[2 * i + 1] ?? 0,
    ...(from && { sources: from }),
  }));
  const seeds = places.map(({ peerPort }) => `${host}:${peerPort}`).join(",");
  return places.map(
    (place) =>
      new BenchNode(place.name, place, [
        ...["--peer-listen", `${host}:${place.peerPort}`, "--seeds", seeds, "--bootstrap-expect", `${names.length}`],
        ...args,
      ]),
  );
}

/** Nodes that restart on a folder get their earlier ports, or they would first have to find each other again. */
async function keptPorts(folder: string, count: number): Promise<number[]> {
  const file = path.join(folder, "ports");
  if (fs.existsSync(file)) return fs.readFileSync(file, "utf8").split(" ").map(Number);
  const ports = await freePorts(host, count);
  fs.writeFileSync(file, ports.join(" "));
  return ports;
}

/** Adds an observer, which replicates all streams but doesn't vote. */
export async function startObserver(folder: string, others: readonly BenchNode[]): Promise<BenchNode> {
  const [port = 0, peerPort = 0] = await freePorts(host, 2);
  const seeds = others.map((other) => `${host}:${other.peerPort}`).join(",");
  return new BenchNode("observer", { port, peerPort, folder }, [
    ...["--peer-listen", `${host}:${peerPort}`, "--seeds", seeds, "--role", "observer"],
  ]);
}
