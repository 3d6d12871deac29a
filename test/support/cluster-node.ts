/**
 * A node of `startCluster`, and its `tailrace serve` command line.
 * @module
 */
import { present } from "../../src/base/assert.ts";
import type { Host } from "../cluster/support/host.ts";
import type { CertificateFiles, TestAuthority } from "./certificates.ts";
import { cliCommand, ServerProcess, type ServerProcessOptions } from "./node-process.ts";

const defaultPort = 8400;
/** Characters of a node's output that are kept. */
const outputMax = 200_000;

export interface NodeOptions {
  readonly id: string;
  readonly host: Host;
  /** The API port. The peer port is the next one. */
  readonly port?: number | undefined;
  readonly data: string;
  /** A standalone node has no peer port, and joins no other node. */
  readonly standalone?: boolean;
  /** The seeds, as `HOST:PORT`. */
  readonly seeds?: readonly string[];
  readonly bootstrapExpect?: number;
  readonly region?: string;
  readonly role?: "voter" | "observer";
  readonly family?: 4 | 6;
  /** More arguments of `serve`. */
  readonly args?: readonly string[];
  /** The command line to run, such as that of a released version. Default: the current one. */
  readonly program?: readonly string[];
  readonly processOptions?: (node: ClusterNode) => ServerProcessOptions;
  readonly serverCertificate?: CertificateFiles;
  /** `ca` is the file of the CA that signs the certificates of other nodes. */
  readonly peerCertificate?: CertificateFiles & { readonly ca: string };
  /** The file of the CA that signs the certificates of clients. */
  readonly clientCa?: string | undefined;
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

  get port(): number {
    return this.#options.port ?? defaultPort;
  }

  get peerPort(): number {
    return peerPortOf(this.#options);
  }

  /** The URL of its API port. */
  get url(): string {
    return `${this.#scheme}://${addressOf(this.#options)}:${this.port}`;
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
    return peerAddressOf(this.#options);
  }

  get isUp(): boolean {
    return this.#process !== undefined && this.#process.ending === undefined;
  }

  get pid(): number {
    return this.#running().pid;
  }

  /** Its latest process, which may have ended. */
  get process(): ServerProcess {
    return present(this.#process, `node ${this.id} was started`);
  }

  /** The newest output of all its processes, standard error included. */
  get output(): string {
    const { ending } = this.#process ?? {};
    const end = ending === undefined ? "" : `[ended: ${ending}]\n`;
    return (this.#outputBefore + (this.#process?.output() ?? "") + end).slice(-outputMax);
  }

  /** Starts its process on the existing data folder, without waiting for it. Changes stay for later starts. */
  start(changed: Partial<NodeOptions> = {}): void {
    if (this.isUp) throw new Error(`node ${this.id} is already running`);
    this.#outputBefore = this.output;
    this.#options = { ...this.#options, ...changed };
    this.#process = new ServerProcess(commandOf(this.#options), this.#options.processOptions?.(this));
  }

  /** Stops it if it is running, and starts it. Resolves when it is ready. */
  async restart(changed: Partial<NodeOptions> = {}): Promise<void> {
    if (this.isUp) await this.end("SIGTERM");
    this.start(changed);
    await this.ready();
  }

  /** Resolves when it says that it is ready to serve. */
  async ready(): Promise<void> {
    await this.process.ready(this.url, this.#options.ca);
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
}

/** Issues a node's certificates. Returns the options with which both of its ports use mutual TLS. */
export async function mutualTls(
  authority: TestAuthority,
  { id, host }: Pick<NodeOptions, "id" | "host">,
): Promise<Partial<NodeOptions>> {
  const names = [{ type: "ip", value: host.ipv4 }] as const;
  return {
    serverCertificate: await authority.server(`server-${id}`, names),
    peerCertificate: { ...(await authority.peer(id, names)), ca: authority.ca },
    clientCa: authority.ca,
    ca: authority.pem,
  };
}

function commandOf(options: NodeOptions): string[] {
  const { host, port = defaultPort, program = cliCommand, args = [], serverCertificate, peerCertificate } = options;
  const own = {
    "--data": options.data,
    "--node-id": options.id,
    "--listen": `${addressOf(options)}:${port}`,
    "--tls-cert": serverCertificate?.cert,
    "--tls-key": serverCertificate?.key,
    "--client-ca": options.clientCa,
  };
  const ofMember = {
    "--peer-listen": peerAddressOf(options),
    "--seeds": options.seeds?.join(","),
    "--bootstrap-expect": options.bootstrapExpect?.toString(),
    "--region": options.region,
    "--role": options.role,
    "--peer-cert": peerCertificate?.cert,
    "--peer-key": peerCertificate?.key,
    "--peer-ca": peerCertificate?.ca,
  };
  const flags = Object.entries(options.standalone ? own : { ...own, ...ofMember });
  return [
    ...host.wrapper,
    ...program,
    "serve",
    ...flags.flatMap(([flag, value]) => (value ? [flag, value] : [])),
    ...args,
  ];
}

export function peerAddressOf(options: NodeOptions): string {
  return `${addressOf(options)}:${peerPortOf(options)}`;
}

function peerPortOf({ port = defaultPort }: NodeOptions): number {
  return port + 1;
}

function addressOf({ host, family = 4 }: NodeOptions): string {
  if (family === 4) return host.ipv4;
  if (host.ipv6 === undefined) throw new Error(`host ${host.name} has no IPv6 address`);
  return `[${host.ipv6}]`;
}
