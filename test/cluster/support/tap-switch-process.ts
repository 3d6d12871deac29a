import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import type { LinkQuality } from "./host.ts";

const root = fileURLToPath(new URL("../../..", import.meta.url));
const program = fileURLToPath(new URL("./tap-switch.ts", import.meta.url));

/** Runs and controls the program `tap-switch.ts`. */
export class TapSwitch {
  readonly #child: ChildProcess;
  readonly #replies: AsyncIterator<string>;
  readonly #ended: Promise<unknown>;

  private constructor() {
    // Always Bun, whichever runtime runs the tests: the program uses its foreign function interface.
    const bun = path.join(root, "node_modules", ".bin", "bun");
    this.#child = spawn(bun, [program], { stdio: ["pipe", "pipe", "inherit"] });
    this.#ended = once(this.#child, "exit");
    if (!this.#child.stdout) throw new Error("the switch process has no standard output");
    this.#replies = createInterface(this.#child.stdout)[Symbol.asyncIterator]();
  }

  static async start(): Promise<TapSwitch> {
    return new TapSwitch();
  }

  /** Creates a device whose other end is in the switch. */
  async plug(name: string, number: number): Promise<void> {
    await this.#order({ plug: name, number });
  }

  /** @param links Each as `FROM>TO`, by port number. Default: all links without a setting of their own. */
  async setNetwork(quality: LinkQuality, links?: readonly string[]): Promise<void> {
    await this.#order({ quality, links });
  }

  async end(): Promise<void> {
    this.#child.stdin?.end();
    await this.#ended;
  }

  kill(): void {
    this.#child.kill("SIGKILL");
  }

  async #order(order: object): Promise<void> {
    this.#child.stdin?.write(`${JSON.stringify(order)}\n`);
    const { done } = await this.#replies.next();
    if (done) throw new Error("the switch process has exited");
  }
}
