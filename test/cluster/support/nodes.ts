import * as fs from "node:fs";
import * as path from "node:path";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { cliCommand, type NodeProcess, startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";

/** Three voters, and a place for a fourth node. */
export class Nodes {
  readonly running: NodeProcess[] = [];
  readonly #folder: string;
  readonly #addresses: readonly string[];

  private constructor(root: string, ports: readonly number[]) {
    this.#folder = fs.mkdtempSync(path.join(root, "cluster-"));
    this.#addresses = ports.map((port) => `127.0.0.1:${port}`);
  }

  /** @param root The folder for the nodes' data. */
  static async start(root: string, program: readonly string[] = cliCommand): Promise<Nodes> {
    const nodes = new Nodes(root, await freePorts("127.0.0.1", 8));
    try {
      await Promise.all([0, 1, 2].map((at) => nodes.restart(at, program)));
      return nodes;
    } catch (error) {
      await nodes.kill();
      throw error;
    }
  }

  static async run(root: string, program: readonly string[], body: (nodes: Nodes) => Promise<void>): Promise<void> {
    const nodes = await Nodes.start(root, program);
    await body(nodes).finally(() => nodes.kill());
  }

  async kill(): Promise<void> {
    await Promise.all(this.running.map((node) => node.end("SIGKILL")));
  }

  url(at: number): string {
    return `http://${this.#addresses[at]}`;
  }

  async restart(at: number, program: readonly string[] = cliCommand): Promise<void> {
    await this.running[at]?.end("SIGTERM");
    const args = [
      ...["--node-id", `n${at}`, "--listen", this.#addresses[at] ?? "", "--peer-listen", this.#addresses[4 + at] ?? ""],
      ...["--seeds", this.#addresses.slice(4, 7).join(), "--retention-interval", "1s"],
      ...(at < 3 ? ["--bootstrap-expect", "3"] : []),
    ];
    this.running[at] = await startNode({ data: path.join(this.#folder, `n${at}`), program, args });
  }

  /** Repeats a REST call while leaders change. */
  async rest(at: number, method: string, target: string, body?: string) {
    let [status, content] = [0, ""];
    await until(
      async () => {
        const response = await fetch(`${this.url(at)}/v1/${target}`, { method, body: body ?? null });
        [status, content] = [response.status, await response.text()];
        return status !== 503 && !content.includes("doesn't answer");
      },
      () => content,
    );
    return { ...JSON.parse(content), status };
  }

  async isGone(at: number, name: string): Promise<boolean> {
    return (await this.rest(at, "GET", `streams/${name}`)).status === 404;
  }
}
