import { spawn, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, before } from "node:test";
import { present } from "../../src/base/assert.ts";
import { shellWord } from "../../src/base/shell-word.ts";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";

/** A temporary folder, removed after the tests of the file. */
export function temporaryFolder(): string {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-cli-"));
  after(() => fs.rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Options for a test that needs `script` of util-linux. */
export function withTerminal(): { skip?: string } {
  const hasPty = spawnSync("script", ["-qec", "true", "/dev/null"], { stdio: "ignore" }).status === 0;
  return unless(hasPty, "script can't create a pseudo-terminal here");
}

/** A command whose input and output are a terminal. */
export interface TerminalRun {
  readonly ended: Promise<unknown>;
  screen(): string;
  type(keys: string): void;
}

/** @param environment Added to the test's environment, from which `NO_COLOR` is removed. */
export function inTerminal(command: readonly string[], environment: NodeJS.ProcessEnv = {}): TerminalRun {
  const env = { ...process.env, SHELL: "/bin/sh", TERM: "xterm", NO_COLOR: undefined, ...environment };
  const child = spawn("script", ["-qec", `exec ${command.map(shellWord).join(" ")}`, "/dev/null"], { env });
  const kill = () => child.kill("SIGKILL");
  process.once("exit", kill);
  let screen = "";
  child.stdout.setEncoding("utf8").on("data", (text: string) => {
    screen += text;
  });
  const ended = new Promise((resolve) => child.once("close", resolve)).finally(() => process.off("exit", kill));
  return { ended, screen: () => screen, type: (keys) => void child.stdin.write(keys) };
}

/** A node that keeps its address through restarts, and a client of it. The node stops after the file's tests. */
export function restartingNode(data: string, args: readonly string[] = []) {
  let node: NodeProcess | undefined;
  let connection: Connection | undefined;
  const start = async () => {
    node = await startNode({ data, args: node ? [...args, "--listen", new URL(node.url).host] : args });
    connection = connectTo(node.url);
  };
  const end = async (signal: "SIGTERM" | "SIGKILL") => {
    connection?.close();
    await node?.end(signal);
  };
  before(start, { timeout: 120_000 });
  after(() => end("SIGKILL"));
  const client = () => present(connection, "the node has started").client;
  return {
    start,
    end,
    client,
    url: () => present(node, "the node has started").url,
    /** Appends the values as one batch. */
    async append(stream: string, ...values: readonly (string | Uint8Array)[]) {
      return await client().log.append({ stream, records: values.map((value) => ({ value: Buffer.from(value) })) });
    },
  };
}
