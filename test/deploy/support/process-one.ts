/**
 * Checks for a node that runs as process 1 of a container, on every runtime.
 * @module
 */
import assert from "node:assert/strict";
import * as net from "node:net";
import type { ServerProcess } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { initOf, readyUrl } from "./image.ts";

/** Resolves with the status of the response, or 0 if there is none. */
export async function append(url: string, body: string): Promise<number> {
  const request = { method: "POST", headers: { "content-type": "text/plain" }, body };
  const answer = await fetch(`${url}/v1/streams/s/records`, request).catch(() => undefined);
  await answer?.arrayBuffer().catch(() => undefined);
  return answer?.status ?? 0;
}

export async function read(url: string): Promise<string> {
  return await (await fetch(`${url}/v1/streams/s/records`, { headers: { accept: "text/plain" } })).text();
}

export function lastLine(node: ServerProcess): string {
  return node.output().trimEnd().split("\n").at(-1) ?? "";
}

/**
 * Checks that SIGTERM stops a node cleanly under load, and that a second signal ends a slow stop at once.
 * @param start Starts a node on the same data folder each time.
 */
export async function checkStops(start: () => ServerProcess): Promise<void> {
  const first = start();
  const url = await readyUrl(first);
  const acknowledged: string[] = [];
  const writers = ["a", "b", "c", "d"].map(async (name) => {
    for (let i = 0; (await append(url, `${name}${i}`)) === 200; i++) acknowledged.push(`${name}${i}`);
  });
  await until(
    () => acknowledged.length >= 40,
    () => first.output(),
  );
  // The Helm chart's preStop hook sends this signal. The appends after it also show that the load still runs.
  process.kill(initOf(first), "SIGUSR2");
  await until(async () => (await fetch(`${url}/readyz`)).status === 503);
  const beforeHook = acknowledged.length;
  await until(
    () => acknowledged.length >= beforeHook + 20,
    () => first.output(),
  );
  const signalledMs = performance.now();
  process.kill(initOf(first), "SIGTERM");
  assert.equal(await first.ended, 0, first.output());
  assert.ok(performance.now() - signalledMs < 10_000, "docker stop waits 10 s by default");
  assert.match(lastLine(first), /"msg":"Stopped"/);
  await Promise.all(writers);

  const second = start();
  const next = new URL(await readyUrl(second));
  assert.match(second.output(), /Opened the data folder after a clean stop/);
  const stored = new Set((await read(next.origin)).split("\n"));
  assert.deepEqual(
    acknowledged.filter((record) => !stored.has(record)),
    [],
  );

  // A request whose body never ends delays the stop.
  const socket = net.connect(Number(next.port), next.hostname).on("error", () => {});
  socket.write(
    `POST /v1/streams/s/records HTTP/1.1\r\nhost: ${next.host}\r\ncontent-type: text/plain\r\ncontent-length: 9\r\n\r\nx`,
  );
  await until(async () => /^tailrace_open_calls\S* [1-9]/m.test(await (await fetch(`${next.origin}/metrics`)).text()));
  const init = initOf(second);
  process.kill(init, "SIGTERM");
  await second.until("it began to stop", () => second.output().includes("Stopping") || undefined);
  process.kill(init, "SIGINT");
  assert.equal(await second.ended, 130, second.output());
  socket.destroy();
}
