/** A node keeps running if nobody reads its log. Dropped lines are counted, and nothing else is lost. */
import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { variantsOf } from "../support/long.ts";
import { cliCommand } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const running = new Set<ChildProcess>();
compileForNode();
after(() => {
  removeCompiled();
  for (const child of running) child.kill("SIGKILL");
});

/** Creates a named pipe, and opens both ends. */
function openPipe(name: string): { readonly reader: number; readonly writer: number } {
  const file = path.join(folder, name);
  execFileSync("mkfifo", [file]);
  const reader = fs.openSync(file, fs.constants.O_RDONLY | fs.constants.O_NONBLOCK);
  return { reader, writer: fs.openSync(file, fs.constants.O_WRONLY | fs.constants.O_NONBLOCK) };
}

const outputs: Record<string, { readonly losesLines: boolean; open(name: string): number }> = {
  "a pipe whose reader has gone": {
    losesLines: true,
    open(name) {
      const { reader, writer } = openPipe(name);
      fs.closeSync(reader);
      return writer;
    },
  },
  "a full pipe whose reader reads no more": {
    losesLines: false,
    open(name) {
      const { writer } = openPipe(name);
      assert.throws(() => {
        for (;;) fs.writeSync(writer, "x".repeat(4096));
      });
      return blocking(name);
    },
  },
  "a full disk": { losesLines: true, open: () => fs.openSync("/dev/full", "w") },
};

/** Opens the same pipe again in blocking mode, like the pipes of a shell. */
function blocking(name: string): number {
  return fs.openSync(path.join(folder, name), fs.constants.O_RDWR);
}

/** The unread contents of a pipe. */
function readSome(reader: number): string {
  const buffer = Buffer.alloc(1 << 16);
  try {
    return buffer.toString("utf8", 0, fs.readSync(reader, buffer));
  } catch {
    return ""; // The pipe is empty.
  }
}

/** Starts a command; resolves when the node at the port is ready. */
async function startAt(port: number, command: readonly string[], output: number): Promise<ChildProcess> {
  const [program = "", ...args] = command;
  const child = spawn(program, args, { stdio: ["ignore", output, output] });
  running.add(child);
  await until(async () => {
    assert.equal(child.exitCode, null, "the node has ended");
    return isReady(port);
  });
  return child;
}

async function isReady(port: number): Promise<boolean> {
  // Bun can hang on a keep-alive connection to a process that was killed.
  const headers = { connection: "close" };
  const answer = await fetch(`http://127.0.0.1:${port}/readyz`, { headers }).catch(() => undefined);
  return answer?.status === 200;
}

async function end(child: ChildProcess): Promise<number | string | null> {
  const ended = new Promise<number | string | null>((resolve) => {
    child.once("exit", (code, signal) => resolve(code ?? signal));
  });
  child.kill("SIGTERM");
  return ended;
}

async function appendAndRead(port: number): Promise<string> {
  const records = `http://127.0.0.1:${port}/v1/streams/s/records`;
  const appended = await fetch(records, { method: "POST", headers: { "content-type": "text/plain" }, body: "a" });
  assert.equal(appended.status, 200, await appended.text());
  return (await fetch(records, { headers: { accept: "text/plain" } })).text();
}

async function lostLines(port: number): Promise<number> {
  const metrics = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
  return Number(/^tailrace_lost_log_lines_total (\d+)$/m.exec(metrics)?.[1]);
}

for (const { runtime, program } of variantsOf(runtimePrograms).filter(({ runtime }) => runtime !== "deno" || hasDeno)) {
  describe(`a node on ${runtime} keeps running when its output is`, () => {
    for (const [name, { losesLines, open }] of Object.entries(outputs)) {
      test(name, { timeout }, async () => {
        const [port = 0] = await freePorts("127.0.0.1", 1);
        const label = `${runtime}-${name.replaceAll(" ", "-")}`;
        const serve = [...program, "serve", "--data", path.join(folder, `data-${label}`)];
        const child = await startAt(port, [...serve, "--listen", `127.0.0.1:${port}`], open(label));
        assert.equal(await appendAndRead(port), "a\n");
        assert.equal((await lostLines(port)) > 0, losesLines);
        assert.equal(await end(child), 0);
      });
    }

    test("closed", { timeout }, async () => {
      const [port = 0] = await freePorts("127.0.0.1", 1);
      const serve = [...program, "serve", "--data", path.join(folder, `data-${runtime}`)];
      const closed = ["sh", "-c", 'exec "$@" >&- 2>&- <&-', "sh", ...serve, "--listen", `127.0.0.1:${port}`];
      const child = await startAt(port, closed, fs.openSync("/dev/null", "w"));
      assert.equal(await appendAndRead(port), "a\n");
      assert.equal(await end(child), 0);
    });
  });
}

test("tailrace dev and its nodes keep running, and the nodes end when it is killed", { timeout }, async () => {
  // dev takes one port number, and uses the next one as the peer port.
  const [port = 0] = await freePorts("127.0.0.1", 2);
  const data = path.join(folder, "dev");
  const dev = [...cliCommand, "dev", "--nodes", "1", "--port", String(port), "--data", data];
  const { reader, writer } = openPipe("dev-pipe");
  const child = await startAt(port, dev, writer);
  let output = "";
  await until(() => {
    output += readSome(reader);
    return output.includes("Try, in another terminal");
  });
  fs.closeSync(reader);
  const pid = Number(fs.readFileSync(path.join(data, "n1.pid"), "utf8"));
  process.kill(pid, "SIGKILL");
  await until(() => !fs.existsSync(`/proc/${pid}`));
  await until(() => isReady(port));
  assert.equal(await appendAndRead(port), "a\n");
  const next = Number(fs.readFileSync(path.join(data, "n1.pid"), "utf8"));
  child.kill("SIGKILL");
  await until(() => !fs.existsSync(`/proc/${next}`));
});
