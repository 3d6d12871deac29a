/**
 * Stock clients and tools without .proto files, against a node in a process of its own: on each runtime, and behind
 * nginx. .github/workflows/runtimes.yml runs this file on the newest version of each runtime.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { JsonObject } from "@bufbuild/protobuf";
import { check, stepsIn } from "../support/console-steps.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { hasNginx, type Nginx, startGrpcNginx, startNginx } from "../support/nginx.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { needs, unless } from "../support/skip.ts";
import { toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";
import { downloads } from "../tools/downloads.ts";
import { allCallers, type Caller } from "./support/callers.ts";
import { protocols, publicServices, StandardClient } from "./support/standard-services.ts";

const timeout = 120_000;
const fileAt = (relative: string) => fileURLToPath(new URL(relative, import.meta.url));
const buf = fileAt("../../node_modules/.bin/buf");
const grpcurl = toolPath("grpcurl");
const ifGrpcurl = { timeout, ...unless(grpcurl !== undefined, "grpcurl is not installed") };
const python = downloads.grpcio.path("bin/python");
const ifPython = { timeout, ...needs(downloads.grpcio) };
/** A folder without .proto files. */
const cwd = temporaryFolder();

async function run(program: string, args: readonly string[]): Promise<string> {
  return (await promisify(execFile)(program, args, { cwd, timeout })).stdout;
}

type Call = (method: string, requests: JsonObject[]) => Promise<JsonObject[]>;

/** A unary call, a bidirectional one, and a stream of responses. */
async function appendAndTail(call: Call, stream: string): Promise<void> {
  const request = (value: string) => ({ stream, records: [{ value: btoa(value) }] });
  const first = await call("Append", [request("a")]);
  const more = await call("AppendStream", [request("b"), request("c")]);
  const receipts = [...first, ...more.map(({ appended }) => appended as JsonObject)];
  assert.deepEqual(
    receipts.map(({ startOffset }) => startOffset),
    ["0", "1", "2"],
  );
  const frames = await call("Tail", [{ streams: [{ stream, start: { earliest: true }, endOffset: "3" }] }]);
  const records = frames.flatMap(({ batch }) => (batch as JsonObject | undefined)?.["records"] ?? []);
  assert.deepEqual(
    records,
    ["a", "b", "c"].map((value) => ({ value: btoa(value) })),
  );
}

/** Makes calls through a tool that takes concatenated JSON messages, and prints indented JSON. */
function byTool(program: string, args: (rpc: string, data: string) => string[]): Call {
  return async (method, requests) => {
    const data = requests.map((request) => JSON.stringify(request)).join("");
    const output = await run(program, args(`tailrace.v1.LogService/${method}`, data));
    return JSON.parse(`[${output.replaceAll("}\n{", "},{")}]`);
  };
}

function byCaller(caller: Caller | undefined): Call {
  assert.ok(caller);
  return async (method, requests) => {
    const { answers, error } = await caller.call(`LogService/${method}`, requests);
    assert.equal(error, undefined);
    return answers;
  };
}

async function tryGrpcurl(url: string, stream: string): Promise<void> {
  const { host } = new URL(url);
  assert.deepEqual((await run(grpcurl ?? "", ["-plaintext", host, "list"])).trim().split("\n"), publicServices);
  await appendAndTail(
    byTool(grpcurl ?? "", (rpc, data) => ["-plaintext", "-d", data, host, rpc]),
    stream,
  );
}

async function tryPython(url: string, stream: string): Promise<void> {
  const output = await run(python, [fileAt("support/reflection_client.py"), new URL(url).host, stream]);
  const expected = { services: publicServices, health: "SERVING", offsets: [0, 1, 2], values: ["a", "b", "c"] };
  assert.deepEqual(JSON.parse(output), expected);
}

async function tryBuf(url: string, protocol: string, stream: string): Promise<void> {
  const args = ["curl", "--http2-prior-knowledge", "--protocol", protocol];
  assert.deepEqual((await run(buf, [...args, "--list-services", url])).trim().split("\n"), publicServices);
  await appendAndTail(
    byTool(buf, (rpc, data) => [...args, "-d", data, `${url}/${rpc}`]),
    stream,
  );
}

async function tryStandardServices(url: string, protocol: (typeof protocols)[number]): Promise<void> {
  const client = new StandardClient(url, { protocol });
  const seen = client.watch();
  await until(() => seen.length > 0);
  assert.deepEqual([seen, await client.check(), await client.services()], [["SERVING"], "SERVING", publicServices]);
  client.close();
}

after(removeCompiled);

for (const { runtime, program } of runtimePrograms)
  describe(`a node on ${runtime}`, unless(runtime !== "deno" || hasDeno, "Deno is not installed"), () => {
    const data = path.join(temporaryFolder(), "data");
    let node: NodeProcess;
    let callers: Caller[] = [];
    before(
      async () => {
        if (runtime === "node") compileForNode();
        node = await startNode({ data, program });
        callers = allCallers(node.url);
      },
      { timeout },
    );
    after(async () => {
      for (const caller of callers) caller.close();
      await node.end("SIGKILL");
    });

    const named = (name: string) => byCaller(callers.find((caller) => caller.name === name));
    const kinds = "makes unary, server-streaming and bidirectional calls";
    test(`C038: grpc-js ${kinds}`, { timeout }, () => appendAndTail(named("grpc-js"), "grpc-js"));
    test(`C038: connect-node ${kinds}`, { timeout }, () => appendAndTail(named("gRPC"), "connect-node"));
    test(`C038: grpcurl ${kinds}`, ifGrpcurl, () => tryGrpcurl(node.url, "grpcurl"));
    test(`C038: Python's grpcio ${kinds}`, ifPython, () => tryPython(node.url, "python"));

    test("serves health and reflection in each protocol", { timeout }, async () => {
      for (const protocol of protocols) await tryStandardServices(node.url, protocol);
    });

    if (runtime === "bun") testTools(() => node.url);

    test("notifies watchers when it stops, and ends open calls of reflection", { timeout }, async () => {
      const client = new StandardClient(node.url);
      const [health, reflection] = [client.watch(), client.keepReflecting()];
      await until(() => health.length === 1 && reflection.length === 1);
      assert.equal(await node.end("SIGTERM"), 0, node.output());
      await until(
        () => health.length === 3 && reflection.length === 2,
        () => `${health} ${reflection}`,
      );
      assert.deepEqual(health, ["SERVING", "NOT_SERVING", "unavailable"]);
      assert.deepEqual(reflection, ["listServicesResponse", "unavailable"]);
      client.close();
    });
  });

/** Tests that don't depend on the runtime. */
function testTools(url: () => string): void {
  for (const protocol of ["grpc", "grpcweb", "connect"])
    test(`buf curl calls it by ${protocol}`, { timeout }, () => tryBuf(url(), protocol, `buf/${protocol}`));

  test("does what docs/reference/grpc.md shows", ifGrpcurl, async () => {
    const page = fs.readFileSync(fileAt("../../docs/reference/grpc.md"), "utf8");
    const steps = ["Tools", "Health"].flatMap((chapter) => stepsIn(page, chapter));
    assert.equal(steps.length, page.match(/^\$ /gm)?.length);
    const PATH = [path.dirname(buf), path.dirname(grpcurl ?? ""), process.env["PATH"]].join(path.delimiter);
    for (const step of steps) {
      await check(step, step.command.replace("127.0.0.1:8400", new URL(url()).host), { ...process.env, PATH }, cwd);
    }
  });

  const behind =
    (start: (upstream: string) => Promise<Nginx>, use: (proxyUrl: string) => Promise<void>) => async () => {
      const nginx = await start(url());
      await use(nginx.url).finally(() => nginx.close());
    };
  const ifNginx = unless(hasNginx, "nginx is not installed");
  test(
    "grpcurl calls it behind grpc_pass",
    { ...ifGrpcurl, ...ifNginx },
    behind(startGrpcNginx, (proxy) => tryGrpcurl(proxy, "nginx/grpcurl")),
  );
  test(
    "Python calls it behind grpc_pass",
    { ...ifPython, ...ifNginx },
    behind(startGrpcNginx, (proxy) => tryPython(proxy, "nginx/python")),
  );
  test(
    "buf curl calls it behind grpc_pass",
    { timeout, ...ifNginx },
    behind(startGrpcNginx, (proxy) => tryBuf(proxy, "grpc", "nginx/buf")),
  );
  for (const protocol of protocols) {
    const isGrpc = protocol.name === "gRPC";
    const start = isGrpc ? startGrpcNginx : (upstream: string) => startNginx(upstream, `HTTP/${protocol.httpVersion}`);
    const name = `${protocol.name}: serves health and reflection behind ${isGrpc ? "grpc_pass" : "proxy_pass"}`;
    test(
      name,
      { timeout, ...ifNginx },
      behind(start, (proxy) => tryStandardServices(proxy, protocol)),
    );
  }
}
