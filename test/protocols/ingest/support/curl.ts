/**
 * Appends with the machine's curl, and reads the stream back.
 * @module
 */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";

export const hasCurl = /\bHTTP2\b/.test(spawnSync("curl", ["--version"], { encoding: "utf8" }).stdout ?? "");

export const httpVersions = { "HTTP/1.1": "--http1.1", "HTTP/2": "--http2-prior-knowledge" } as const;

/** The fields of receipts and of errors. */
export interface Answer {
  readonly status: number;
  readonly startOffset?: string;
  readonly nextOffset?: string;
  readonly duplicate?: boolean;
  readonly recordCount?: string;
  readonly batchCount?: string;
  readonly withoutKey?: string;
  readonly withoutTime?: string;
  readonly message?: string;
  readonly detail?: {
    readonly reason: string;
    readonly field?: string;
    readonly fate: string;
    readonly limit?: { readonly name: string };
    readonly appended?: Readonly<Record<string, string>>;
  };
}

/** A run of curl whose standard input is open. */
export interface Curl {
  /** Resolves when curl's pipe has taken the bytes. */
  write(bytes: string | Uint8Array): Promise<void>;
  end(bytes?: string | Uint8Array): Promise<Answer>;
  kill(): void;
}

export function startCurl(args: readonly string[], cwd?: string): Curl {
  const child = spawn("curl", ["-s", "-w", "\n%{http_code}", ...args], { cwd, stdio: ["pipe", "pipe", "ignore"] });
  let output = "";
  child.stdout.setEncoding("utf8").on("data", (text: string) => {
    output += text;
  });
  // curl stops reading when it has a response.
  child.stdin.on("error", () => {});
  const closed = new Promise((resolve) => child.once("close", resolve));
  return {
    write: (bytes) => new Promise((resolve) => child.stdin.write(bytes, () => resolve())),
    async end(bytes = "") {
      child.stdin.end(bytes);
      await closed;
      const body = output.slice(0, output.lastIndexOf("\n"));
      const fields: object = body.startsWith("{") ? JSON.parse(body) : {};
      return { ...fields, status: Number(output.slice(body.length + 1)) };
    },
    kill: () => child.kill("SIGKILL"),
  };
}

/** Sends a POST with a `content-length`. */
export function post(url: string, body: string | Uint8Array, ...args: string[]): Promise<Answer> {
  return startCurl(["--data-binary", "@-", ...args, url]).end(body);
}

export const ndjson = ["-H", "content-type: application/x-ndjson"];

/** A stored record. Key and value are decoded as Latin-1, so each character is one byte. */
export interface Stored {
  readonly value: string;
  readonly key?: string;
  readonly time?: string;
}

/** The batches of a stream; none if it doesn't exist. */
export async function batchesOf(server: string, stream: string): Promise<Stored[][]> {
  const all: Stored[][] = [];
  const bytes = (base64 = "") => Buffer.from(base64, "base64").toString("latin1");
  for (let from = "0"; ;) {
    const response = await fetch(`${server}/v1/streams/${stream}/records?from=${from}`);
    const page = (await response.json()) as { batches: { records: Stored[] }[] };
    if (response.status === 404) return [];
    assert.equal(response.status, 200, JSON.stringify(page));
    for (const { records } of page.batches) {
      all.push(
        records.map(({ value, key, time }) => ({
          value: bytes(value),
          ...(key === undefined ? {} : { key: bytes(key) }),
          ...(time === undefined ? {} : { time }),
        })),
      );
    }
    from = response.headers.get("tailrace-next-offset") ?? "";
    if (from === response.headers.get("tailrace-high-watermark")) return all;
  }
}

export async function valuesOf(server: string, stream: string): Promise<string[]> {
  return (await batchesOf(server, stream)).flat().map(({ value }) => value);
}

/** `1` to `count`. */
export function numbers(count: number): string[] {
  return Array.from({ length: count }, (_, at) => String(at + 1));
}

export function linesOf(values: readonly string[]): string {
  return values.map((value) => `${value}\n`).join("");
}
