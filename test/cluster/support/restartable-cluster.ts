import * as path from "node:path";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { ask, type Credential, Credentials, type RestRequest } from "../../protocols/support/secured-node.ts";
import { cliCommand, ServerProcess } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";

export interface StartOptions {
  /** Default: true. */
  readonly authenticates?: boolean;
  /** The command and first arguments to run instead of the current version. */
  readonly program?: readonly string[];
  readonly args?: readonly string[];
}

/** Three nodes with mutual TLS, each of which keeps its addresses when it restarts. */
export class RestartableCluster {
  readonly known: Credentials;
  readonly admin: Credential;
  readonly #folder: string;
  readonly #ports: readonly number[];
  readonly #nodes = new Map<number, ServerProcess>();

  private constructor(folder: string, known: Credentials, admin: Credential, ports: readonly number[]) {
    this.#folder = folder;
    this.known = known;
    this.admin = admin;
    this.#ports = ports;
  }

  /** Resolves when all nodes are ready. */
  static async start(
    folder: string,
    optionsOf: (at: number) => StartOptions = () => ({}),
  ): Promise<RestartableCluster> {
    const known = await Credentials.create(path.join(folder, "certs"));
    const admin = await known.certificate("root", { roles: ["admin"] });
    const cluster = new RestartableCluster(folder, known, admin, await freePorts("127.0.0.1", 6));
    for (const at of [0, 1, 2]) await cluster.start(at, optionsOf(at));
    await cluster.ready(0, 1, 2);
    return cluster;
  }

  url(at: number): string {
    return `https://127.0.0.1:${this.#ports[at]}`;
  }

  data(at: number): string {
    return path.join(this.#folder, `n${at}`);
  }

  output(at: number): string {
    return this.#nodes.get(at)?.output() ?? "";
  }

  /** Doesn't wait for the node. */
  async start(at: number, { authenticates = true, program = cliCommand, args = [] }: StartOptions = {}): Promise<void> {
    const { server, authority } = this.known;
    const { cert, key } = await authority.peer(`n${at}`);
    const peers = this.#ports.slice(3).map((port) => `127.0.0.1:${port}`);
    const command = [
      ...[...program, "serve", "--data", this.data(at), "--listen", `127.0.0.1:${this.#ports[at]}`],
      ...["--node-id", `n${at}`, "--peer-listen", peers[at] ?? "", "--seeds", peers.join(), "--bootstrap-expect", "3"],
      ...["--tls-cert", server.cert, "--tls-key", server.key, ...(authenticates ? ["--client-ca", authority.ca] : [])],
      ...["--peer-cert", cert, "--peer-key", key, "--peer-ca", authority.ca],
      ...args,
    ];
    this.#nodes.set(at, new ServerProcess(command));
  }

  async ready(...nodes: readonly number[]): Promise<void> {
    for (const at of nodes) await this.#nodes.get(at)?.ready(this.url(at), this.known.authority.pem);
  }

  async logs(at: number, text: string): Promise<void> {
    await until(
      () => this.output(at).includes(text),
      () => this.output(at),
    );
  }

  async kill(...nodes: readonly number[]): Promise<void> {
    await Promise.all(nodes.map((at) => this.#nodes.get(at)?.end("SIGKILL")));
  }

  ask(at: number, request: RestRequest, credential = this.admin): ReturnType<typeof ask> {
    return ask(this.url(at), request, credential);
  }

  /** Calls an RPC with Connect and JSON. @param name `Service/Method` */
  rpc(at: number, name: string, message: object, credential = this.admin): ReturnType<typeof ask> {
    const body = JSON.stringify(message);
    return this.ask(at, { method: "POST", path: `/tailrace.v1.${name}`, type: "application/json", body }, credential);
  }
}
