import * as path from "node:path";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { host } from "../cluster/setups.ts";
import { PeerProcess } from "./peer-process.ts";
import type { FoundProgram, Program } from "./programs.ts";
import { type BulkSystem, largeValue, smallValue } from "./system.ts";
import { callOnce, callsOf, type Message, type Protocol } from "./tcp-calls.ts";

export const redis: Program = {
  name: "Redis",
  command: "redis-server",
  versionIn: /v=(\S+)/,
  settings: "`appendonly yes`, `appendfsync always`, no snapshots; an append is an `XADD`, one connection for all",
  // Debian's redis-server starts a service when it is installed. This package has the same program under another name.
  source: { kind: "apt", package: "redis-tools", file: "/usr/bin/redis-check-rdb" },
};

export async function startRedis(program: FoundProgram, folder: string): Promise<BulkSystem> {
  const [port = 0] = await freePorts(host, 1);
  const files = ["--dir", folder, "--appendonly", "yes", "--appendfsync", "always", "--save", ""];
  const process = new PeerProcess(program.path, {
    args: ["--bind", host, "--port", `${port}`, ...files],
    logFile: path.join(folder, "redis.log"),
  });
  let appended = 0;
  const calls = (next: () => Uint8Array) => callsOf(port, protocol, next);
  const system: BulkSystem = {
    name: redis.name,
    process,
    ready: () => process.waitUntilReady(() => pingRedis(port)),
    smallAppends: () => {
      const append = request("XADD", "small", "*", "v", smallValue);
      return calls(() => append);
    },
    largeAppends: () => calls(() => request("XADD", "large", `${++appended}-0`, "v", largeValue)),
    largeReads: (count) => {
      let read = 0;
      return calls(() => {
        const id = `${(read++ % count) + 1}-0`;
        return request("XRANGE", "large", id, id);
      });
    },
  };
  await system.ready();
  return system;
}

/** Rejects while Redis loads its data. */
export async function pingRedis(port: number): Promise<void> {
  await callOnce(port, protocol, [request("XLEN", "small")]);
}

/** https://redis.io/docs/latest/develop/reference/protocol-spec/ */
const protocol: Protocol = { handshake: "", messageAt: replyAt };

function request(...words: readonly (string | Uint8Array)[]): Uint8Array {
  const parts = words.flatMap((word) => [Buffer.from(`$${word.length}\r\n`), Buffer.from(word), Buffer.from("\r\n")]);
  return Buffer.concat([Buffer.from(`*${words.length}\r\n`), ...parts]);
}

function replyAt(bytes: Buffer, start: number): Message | undefined {
  const lineEnd = bytes.indexOf("\r\n", start);
  if (lineEnd === -1) return undefined;
  const type = String.fromCharCode(bytes[start] ?? 0);
  const next = lineEnd + 2;
  if (type === "-") return { end: next, kind: "failure" };
  const length = Number(bytes.toString("latin1", start + 1, lineEnd));
  if (type === "$" && length >= 0) {
    const end = next + length + 2;
    return end <= bytes.length ? { end, kind: "answer" } : undefined;
  }
  let end = next;
  for (let i = 0; type === "*" && i < length; i++) {
    const element = replyAt(bytes, end);
    if (!element) return undefined;
    end = element.end;
  }
  return { end, kind: "answer" };
}
