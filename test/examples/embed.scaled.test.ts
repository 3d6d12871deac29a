/**
 * examples/embed on each runtime: a node without a port of its own, mounted under a path prefix in the runtime's HTTP
 * server.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { createClient } from "@connectrpc/connect";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import { connect, text } from "../../src/client/index.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { isLong } from "../support/long.ts";
import { ServerProcess } from "../support/node-process.ts";
import { hasDeno } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
const root = fileURLToPath(new URL("../../", import.meta.url));
const modules = path.join(root, "node_modules");
const bun = path.join(modules, ".bin", "bun");
const folder = temporaryFolder();

// The example imports the package by its name. Bundling it takes a tenth of the time of compiling it.
before(() => {
  fs.cpSync(path.join(root, "examples", "embed"), folder, { recursive: true });
  fs.symlinkSync(modules, path.join(folder, "node_modules"));
  const manifest = { name: "tailrace", type: "module", exports: "./tailrace.js" };
  fs.writeFileSync(path.join(folder, "package.json"), JSON.stringify(manifest));
  const outfile = path.join(folder, "tailrace.js");
  execFileSync(bun, [
    "build",
    path.join(root, "src/node.ts"),
    "--target=node",
    "--packages=external",
    "--outfile",
    outfile,
  ]);
});

const runtimes = {
  bun: [bun],
  node: ["node"],
  deno: [path.join(modules, "deno", "deno"), "run", "-A", "--unstable-no-legacy-abort"],
};

for (const [runtime, command] of Object.entries(runtimes)) {
  if (runtime === "deno" && !isLong) continue;
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "Deno is not installed"), () => {
    let server: ServerProcess;
    let url: string;

    test("serves its own routes beside those of the node", { timeout }, async () => {
      const env = { ...process.env, UV_THREADPOOL_SIZE: "16", PORT: "0", DATA: path.join(folder, `data-${runtime}`) };
      server = new ServerProcess([...command, path.join(folder, `${runtime}.js`)], { env });
      url = await server.until("it listened", () => /Serving at (\S+)\n/.exec(server.output())?.[1]);
      assert.equal(await (await fetch(url)).text(), "A shop\n");
      assert.equal(await (await fetch(`${url}/orders`, { method: "POST", body: "a teapot" })).text(), "Order 0\n");
      const read = await fetch(`${url}/log/v1/streams/orders/records`, { headers: { accept: "text/plain" } });
      assert.equal(await read.text(), "a teapot\n");
    });

    test("serves the client over Connect, with large records and a tail", { timeout }, async () => {
      const tailrace = connect(`${url}/log`);
      const stream = tailrace.stream("large", { codec: text });
      const large = "x".repeat(900_000);
      await stream.append(large);
      const values: string[] = [];
      for await (const { value } of stream.read({ follow: true })) {
        if (values.push(value) === 2) break;
        await stream.append("live");
      }
      await tailrace.close();
      assert.ok(values[0] === large);
      assert.equal(values[1], "live");
    });

    test("ends a tail of gRPC-Web when its client leaves", { timeout }, async () => {
      const leave = new AbortController();
      await tail(url, leave.signal).next();
      await until(async () => (await openCalls(url)) === 1);
      leave.abort();
      await until(async () => (await openCalls(url)) === 0);
    });

    test("sends Server-Sent Events as records arrive", { timeout }, async () => {
      const leave = new AbortController();
      const { body } = await fetch(`${url}/log/v1/streams/orders/records?follow=true`, { signal: leave.signal });
      await (await fetch(`${url}/orders`, { method: "POST", body: "a cup" })).text();
      const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
      for (let events = ""; !events.includes("a cup");) {
        const part = await reader?.read();
        assert.ok(part?.value !== undefined, events);
        events += part.value;
      }
      leave.abort();
      await until(async () => (await openCalls(url)) === 0);
    });

    test("ends open tails at SIGTERM, and then exits by itself", { timeout }, async () => {
      const frames = tail(url);
      await frames.next();
      const ended = server.end("SIGTERM");
      const kinds: unknown[] = [];
      for (let frame = await frames.next(); !frame.done; frame = await frames.next())
        kinds.push(frame.value.frame.case);
      assert.equal(kinds.at(-1), "end");
      assert.equal(await ended, 0);
      // A warning about the file system depends on the machine.
      const lines = server
        .output()
        .split("\n")
        .filter((line) => line !== "" && !line.includes("fileSystem"));
      assert.deepEqual(lines, [`Serving at ${url}`]);
    });
  });
}

function tail(url: string, signal?: AbortSignal) {
  const client = createClient(LogService, createGrpcWebTransport({ baseUrl: `${url}/log` }));
  return client.tail({ streams: [{ stream: "orders" }] }, signal && { signal })[Symbol.asyncIterator]();
}

async function openCalls(url: string): Promise<number> {
  const metrics = await (await fetch(`${url}/log/metrics`)).text();
  return Number(/^tailrace_open_calls (\d+)/m.exec(metrics)?.[1]);
}
