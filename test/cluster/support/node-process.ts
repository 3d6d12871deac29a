/**
 * A cluster node as a separate process on its own host, started by `tailrace serve` from the sources.
 * @module
 */
import * as fs from "node:fs";
import { cliCommand, ServerProcess } from "../../support/node-process.ts";
import type { Host } from "./host.ts";

const apiPort = 8400;
const peerPort = 8401;
/** Characters of a node's output that are kept. */
const outputMax = 200_000;

export interface NodeOptions {
  readonly id: string;
  readonly host: Host;
  readonly data: string;
  /** The seeds, as `HOST:PORT`. Without them the node is standalone. */
  readonly seeds?: readonly string[];
  readonly bootstrapExpect?: number;
  readonly region?: string;
  readonly role?: "voter" | "observer";
  readonly family?: 4 | 6;
  /** More arguments of `serve`. */
  readonly args?: readonly string[];
  /** The command line to run, such as that of a released version. Default: the current one. */
  readonly program?: readonly string[];
  /** The CA that clients trust, in PEM. Without it they connect without TLS. */
  readonly ca?: string;
  /** The certificate that clients present, in PEM. */
  readonly credential?: { readonly cert: string; readonly key: string };
}

/** A node, across all its restarts. */
export class ClusterNode {
  readonly id: string;
  #options: NodeOptions;
  #process: ServerProcess | undefined;
  /** The output of its earlier processes. */
  #outputBefore = "";

  constructor(options: NodeOptions) {
    this.id = options.id;
    this.#options = options;
  }

  get host(): Host {
    return this.#options.host;
  }

  get data(): string {
    return this.#options.data;
  }

  /** The URL of its API port. */
  get url(): string {
    return `${this.#scheme}://${addressOf(this.#options)}:${apiPort}`;
  }

  get peerUrl(): string {
    return `${this.#scheme}://${this.peerAddress}`;
  }

  /** The TLS options for its clients. */
  get tls(): { readonly ca?: string; readonly cert?: string; readonly key?: string } {
    const { ca, credential } = this.#options;
    return ca === undefined ? {} : { ca, ...credential };
  }

  /** From now on, clients connect with TLS. */
  useTls(tls: Required<Pick<NodeOptions, "ca" | "credential">>): void {
    this.#options = { ...this.#options, ...tls };
  }

  get #scheme(): string {
    return this.#options.ca === undefined ? "http" : "https";
  }

  get peerAddress(): string {
    return peerAddressOf(this.#options.host, this.#options.family);
  }

  get isUp(): boolean {
    return this.#process !== undefined && this.#process.ending === undefined;
  }

  get pid(): number {
    return this.#running().pid;
  }

  /** The peak memory of its current process, in bytes. Linux only. */
  get peakBytes(): number {
    const status = fs.readFileSync(`/proc/${this.#running().pid}/status`, "utf8");
    const [, kib] = /^VmHWM:\s+(\d+) kB$/m.exec(status) ?? [];
    if (kib === undefined) throw new Error(`cannot read the peak memory of node ${this.id}`);
    return Number(kib) * 1024;
  }

  /** The newest output of all its processes, standard error included. */
  get output(): string {
    const { ending } = this.#process ?? {};
    const end = ending === undefined ? "" : `[ended: ${ending}]\n`;
    return (this.#outputBefore + (this.#process?.output() ?? "") + end).slice(-outputMax);
  }

  /** Starts its process with the existing data folder. Does not wait for it to be ready. */
  start(changed: Partial<NodeOptions> = {}): void {
    if (this.isUp) throw new Error(`node ${this.id} is already running`);
    this.#outputBefore = this.output;
    this.#options = { ...this.#options, ...changed };
    const { host, args = [], program = cliCommand } = this.#options;
    this.#process = new ServerProcess([...host.wrapper, ...program, "serve", ...this.#flags(), ...args]);
  }

  /** Resolves when it says that it is ready to serve. */
  async ready(): Promise<void> {
    await this.#running().ready(this.url, this.#options.ca);
  }

  /** Sends SIGUSR2, which tells the node that it is about to be stopped. */
  announceStop(): void {
    process.kill(this.#running().pid, "SIGUSR2");
  }

  /** Sends a signal and resolves with the exit code, or the signal's name, when the process has ended. */
  async end(signal: "SIGKILL" | "SIGTERM"): Promise<number | string> {
    return this.isUp ? await this.#running().end(signal) : "down";
  }

  /** Pauses it, like a machine that is out of memory. Its connections stay open. */
  pause(): void {
    this.#running().pause();
  }

  resume(): void {
    this.#running().resume();
  }

  #running(): ServerProcess {
    if (this.#process === undefined || !this.isUp) throw new Error(`node ${this.id} is down`);
    return this.#process;
  }

  #flags(): string[] {
    const { id, data, seeds, bootstrapExpect, region = "test", role = "voter" } = this.#options;
    const flags = ["--data", data, "--listen", `${addressOf(this.#options)}:${apiPort}`];
    if (seeds === undefined) return flags;
    flags.push("--peer-listen", this.peerAddress, "--node-id", id, "--region", region, "--role", role);
    if (seeds.length > 0) flags.push("--seeds", seeds.join(","));
    if (bootstrapExpect !== undefined) flags.push("--bootstrap-expect", `${bootstrapExpect}`);
    return flags;
  }
}

/** The peer address of a node on this host. */
export function peerAddressOf(host: Host, family: 4 | 6 = 4): string {
  return `${addressOf({ host, family })}:${peerPort}`;
}

function addressOf({ host, family = 4 }: { readonly host: Host; readonly family?: 4 | 6 }): string {
  if (family === 4) return host.ipv4;
  if (host.ipv6 === undefined) throw new Error(`host ${host.name} has no IPv6 address`);
  return `[${host.ipv6}]`;
}
