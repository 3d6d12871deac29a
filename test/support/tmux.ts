/**
 * A real terminal, whose screen can be read and resized.
 * @module
 */
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { shellWord } from "../../src/base/shell-word.ts";
import { unless } from "./skip.ts";
import { until } from "./until.ts";

export function withTmux(): { skip?: string } {
  return unless(spawnSync("tmux", ["-V"]).status === 0, "tmux is not installed");
}

/** A shell in a tmux server of its own. */
export class Tmux {
  readonly #socket: string;

  /** @param folder The folder for the server's socket. */
  constructor(folder: string, columns: number, rows: number) {
    this.#socket = path.join(fs.mkdtempSync(path.join(folder, "tmux-")), "socket");
    this.run("new-session", "-d", "-x", `${columns}`, "-y", `${rows}`, "env -u NO_COLOR PS1='$ ' sh");
  }

  run(...args: string[]): string {
    return execFileSync("tmux", ["-u", "-f", "/dev/null", "-S", this.#socket, ...args], { encoding: "utf8" });
  }

  /** Types a command. @param rest Shell text that follows it. */
  start(command: readonly string[], rest = ""): void {
    this.run("send-keys", `clear; ${command.map(shellWord).join(" ")}${rest}`, "Enter");
  }

  /** Resolves with the screen when it matches. */
  async shows(expected: RegExp | ((screen: string) => boolean)): Promise<string> {
    let screen = "";
    const matches = async () => {
      await new Promise((resolve) => setTimeout(resolve, 100));
      screen = this.run("capture-pane", "-p");
      return expected instanceof RegExp ? expected.test(screen) : expected(screen);
    };
    await until(matches, () => `${expected}\n${screen}`);
    return screen;
  }

  /** Closes the terminal, as closing its window does. */
  close(): void {
    spawnSync("tmux", ["-S", this.#socket, "kill-server"]);
  }
}
