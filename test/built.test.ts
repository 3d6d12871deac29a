/** Runs the output of `npm run build` on Node. All other tests run the sources. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { connect, text } from "../src/client/index.ts";
import { temporaryFolder } from "./support/data-folder.ts";
import { ServerProcess } from "./support/node-process.ts";

const root = fileURLToPath(new URL("../", import.meta.url));

const folder = temporaryFolder();
const slow = { timeout: 600_000 };

test("the package is built", slow, () => {
  const built = path.join(folder, "dist");
  for (const name of ["package.json", "bin"])
    fs.cpSync(path.join(root, name), path.join(folder, name), { recursive: true });
  fs.symlinkSync(path.join(root, "node_modules"), path.join(folder, "node_modules"));
  // test/project/package.test.ts tests the declarations.
  const onlyCode = ["--noCheck", "--declaration", "false", "--stripInternal", "false"];
  const compiler = path.join(root, "node_modules", ".bin", "tsc");
  execFileSync(compiler, ["-p", path.join(root, "tsconfig.build.json"), "--outDir", built, ...onlyCode]);
  execFileSync("node", [path.join(root, "scripts", "descriptors.mjs"), path.join(built, "wire", "gen")]);
});

test("a node of the built package starts, and serves appends and reads", slow, () =>
  withNode(async (url) => {
    await using tailrace = connect(url);
    const stream = tailrace.stream("built", { codec: text });
    await stream.append("a", { key: "k" });
    const json = { method: "POST", headers: { "content-type": "application/json" } };
    const appended = await fetch(`${url}/tailrace.v1.LogService/Append`, {
      ...json,
      body: JSON.stringify({ stream: "built", records: [{ value: btoa("b") }] }),
    });
    assert.equal(((await appended.json()) as { nextOffset: string }).nextOffset, "2");
    const values: string[] = [];
    for await (const { value } of stream.read({ cursor: "c" })) values.push(value);
    assert.deepEqual(values, ["a", "b"]);
  }),
);

test("stock clients and the gRPC client call a node with the exports of the package", slow, () =>
  withNode(async (url) => {
    const program = `
    import { createClient } from "@connectrpc/connect";
    import * as node from "@connectrpc/connect-node";
    import * as web from "@connectrpc/connect-web";
    import { connect, text } from "tailrace/client";
    import { grpc } from "tailrace/client/grpc";
    import { ErrorDetailSchema, LogService, Reason } from "tailrace/proto";

    const baseUrl = ${JSON.stringify(url)};
    for (const create of [node.createGrpcTransport, web.createGrpcWebTransport, web.createConnectTransport]) {
      const log = createClient(LogService, create({ baseUrl }));
      const { nextOffset } = await log.append({ stream: "stock", records: [{ value: Buffer.from("a") }] });
      const error = await log.append({ stream: "stock", records: [{}], expectedOffset: 0n }).catch((error) => error);
      console.log(String(nextOffset), error.findDetails(ErrorDetailSchema)[0].reason === Reason.OFFSET_TAKEN);
    }
    const stream = connect(baseUrl, { http: grpc() }).stream("stock", { codec: text });
    await stream.append("b");
    for await (const { value } of stream.read()) console.log(value);`;
    assert.equal(runModule(program), "1 true\n2 true\n3 true\na\na\na\nb\n");
  }),
);

test("a node of the built package serves its schema by reflection", slow, () =>
  withNode(async (url) => {
    const program = `
    import { fromBinary } from "@bufbuild/protobuf";
    import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
    import { createClient } from "@connectrpc/connect";
    import { createGrpcTransport } from "@connectrpc/connect-node";
    import { ServerReflection } from "./dist/wire/gen/grpc/reflection/v1/reflection_pb.js";

    async function* requests() {
      yield { messageRequest: { case: "fileContainingSymbol", value: "tailrace.v1.LogService" } };
    }
    const client = createClient(ServerReflection, createGrpcTransport({ baseUrl: ${JSON.stringify(url)} }));
    for await (const { messageResponse } of client.serverReflectionInfo(requests())) {
      const [file] = messageResponse.value.fileDescriptorProto;
      console.log(fromBinary(FileDescriptorProtoSchema, file).service[0].method[0].inputType);
    }`;
    assert.equal(runModule(program), ".tailrace.v1.AppendRequest\n");
  }),
);

test("tailrace/proto exports every file of the API", slow, () => {
  const program = `
    const names = Object.keys(await import("tailrace/proto"));
    console.log(names.filter((name) => name.startsWith("file_")).join());`;
  const files = fs.readdirSync(path.join(root, "proto", "tailrace", "v1")).filter((name) => name.endsWith(".proto"));
  const expected = files.sort().map((name) => `file_tailrace_v1_${path.basename(name, ".proto")}`);
  assert.equal(runModule(program), `${expected.join()}\n`);
});

/** Runs a program inside the package, where it imports the package by name, through its `exports`. */
function runModule(program: string): string {
  return execFileSync("node", ["--input-type=module", "-e", program], { cwd: folder, encoding: "utf8" });
}

async function withNode(use: (url: string) => Promise<void>): Promise<void> {
  const flags = ["--data", path.join(folder, "data"), "--listen", "127.0.0.1:0"];
  const node = new ServerProcess(["node", path.join(folder, "bin", "tailrace.cjs"), "serve", ...flags]);
  try {
    const url = await node.until("it was ready", () => /Ready at (http:\S+?)["\s,]/.exec(node.output())?.[1]);
    await use(url);
  } finally {
    await node.end("SIGTERM");
  }
}
