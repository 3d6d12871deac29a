/**
 * A program that stands in for another app of the organization. It appends numbers with the client library until its
 * input ends, and fails with the first append that fails. It prints one line when each stream has a new record, and a
 * `Written` at the end.
 * @module
 */
import * as fs from "node:fs";
import { pause } from "../../../src/client/common/retry.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect, text } from "../../../src/client/index.ts";

/** The program's only argument, as JSON. */
export interface WriterOptions {
  /** Paths of PEM files. */
  readonly files: { readonly ca: string; readonly cert: string; readonly key: string };
  /** The first number for each stream. */
  readonly starts: Readonly<Record<string, number>>;
}

export interface Written {
  /** The number after the last one, for each stream. */
  readonly ends: Readonly<Record<string, number>>;
  readonly slowestMs: number;
}

const appendEveryMs = 20;
const { files, starts }: WriterOptions = JSON.parse(process.argv.at(-1) ?? "");
const pem = (file: string) => fs.readFileSync(file, "utf8");
const http = http2({ ca: pem(files.ca), cert: pem(files.cert), key: pem(files.key) });
const tailrace = connect(process.env["TAILRACE_SERVER"] ?? "", { http });
const ends = { ...starts };
let slowestMs = 0;

process.stdin.resume();
await Promise.all(Object.keys(starts).map(appendNext));
console.log("appending");
slowestMs = 0;
await Promise.all(Object.keys(starts).map(appendUntilEnd));
console.log(JSON.stringify({ ends, slowestMs } satisfies Written));
await tailrace.close();

async function appendUntilEnd(stream: string): Promise<void> {
  while (!process.stdin.readableEnded) {
    await appendNext(stream);
    await pause(appendEveryMs);
  }
}

async function appendNext(stream: string): Promise<void> {
  const number = ends[stream] ?? 0;
  const beginMs = performance.now();
  await tailrace.stream(stream, { codec: text }).append(String(number));
  slowestMs = Math.max(slowestMs, performance.now() - beginMs);
  ends[stream] = number + 1;
}
