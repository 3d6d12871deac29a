/**
 * The README's first job: curl and a backend append to a stream, and a browser follows it. Run the steps in order.
 * @module
 */
import assert from "node:assert/strict";
import { shellWord } from "../../src/base/shell-word.ts";
import { startPages } from "../browser/support/pages.ts";
import { read } from "./doc-pages.ts";
import type { ServerProcess } from "./node-process.ts";
import type { Reader } from "./reader.ts";
import { until } from "./until.ts";
import { bundlePage } from "./web-app.ts";

/** The README's path, as a page of the manual. */
export const readme = "../README.md";
const programs = [...read("README.md").matchAll(/^```ts\n(.*?)^```$/gms)].map(([, code = ""]) => code);
const [browser = "", backend = ""] = programs;
export const untestedPrograms = programs.slice(2);

/** Returns the node, which keeps running. */
export async function appendByCurl(reader: Reader): Promise<ServerProcess> {
  const node = await reader.serve(readme);
  await reader.follow(readme);
  return node;
}

export async function appendByGrpc(reader: Reader, runtime: string): Promise<void> {
  const { shell } = reader;
  shell.write("main.mts", reader.adapted(backend));
  assert.deepEqual(await protocolsOfAppends(reader), ["rest"]);
  shell.sh(`${shellWord(runtime)} main.mts`);
  assert.deepEqual(await protocolsOfAppends(reader), ["grpc", "rest"]);
  assert.equal(shell.sh("tailrace read greetings"), "hello\nworld\n");
}

/** The reader's folder must have `@connectrpc/connect-web`. */
export async function followByGrpcWeb(reader: Reader): Promise<void> {
  const { shell } = reader;
  await using running = new AsyncDisposableStack();
  const pages = running.adopt(await startPages({ script: "" }), (opened) => opened.close());
  const page = await pages.open();
  const printed: string[] = [];
  const contentTypes = new Set<string | undefined>();
  page.on("console", (message) => printed.push(message.text()));
  page.on("pageerror", (error) => printed.push(String(error)));
  page.on("request", (request) => request.method() === "POST" && contentTypes.add(request.headers()["content-type"]));
  const untilPrinted = (line: string) => until(() => printed.includes(line), printed.join.bind(printed));

  pages.script = bundlePage(shell.folder, reader.adapted(browser));
  // By default, a node on loopback accepts only local pages.
  await page.goto(`http://127.0.0.1:${new URL(pages.origin).port}`);
  await untilPrinted("1 world");
  shell.sh("echo live | tailrace append greetings");
  await untilPrinted("2 live");

  assert.deepEqual(printed, ["0 hello", "1 world", "2 live"]);
  assert.deepEqual([...contentTypes], ["application/grpc-web+proto"]);
}

/** The protocols by which the node has served appends so far, according to its metrics. */
async function protocolsOfAppends(reader: Reader): Promise<string[]> {
  const metrics = await (await fetch(reader.adapted("http://127.0.0.1:8400/metrics"))).text();
  const series = metrics.matchAll(/^tailrace_calls_total\{rpc="[^"]*append[^"]*",protocol="([^"]+)".* [1-9]\d*$/gim);
  return [...new Set([...series].map(([, protocol = ""]) => protocol))].sort();
}
