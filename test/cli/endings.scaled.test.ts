/** How commands end when their output, their input or the server fails. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import * as fs from "node:fs";
import * as http from "node:http";
import * as http2 from "node:http2";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { startChangingProxy } from "../protocols/support/changing-proxy.ts";
import { runCli, startCli } from "../support/cli.ts";
import { variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
let node: NodeProcess;
let peerUrl: string;
before(
  async () => {
    const [peerPort] = await freePorts("127.0.0.1", 1);
    const peer = `127.0.0.1:${peerPort}`;
    peerUrl = `http://${peer}`;
    const args = ["--peer-listen", peer, "--seeds", peer, "--bootstrap-expect", "1"];
    node = await startNode({ data: path.join(folder, "data"), args });
    // More than one page of names.
    for (let first = 0; first < 300; first += 30) {
      await Promise.all(Array.from({ length: 30 }, (_, number) => createStream(`closed/${first + number}`)));
    }
    await runCli(node.url, ["append", "closed/big"], Buffer.from(`${"x".repeat(99)}\n`.repeat(20_000)));
  },
  { timeout },
);
after(() => node.end("SIGTERM"));

async function createStream(name: string): Promise<void> {
  const headers = { "content-type": "application/json" };
  const body = JSON.stringify({ name });
  const answer = await fetch(`${node.url}/tailrace.v1.StreamService/CreateStream`, { method: "POST", headers, body });
  assert.equal(answer.status, 200, await answer.text());
}

describe("a closed pipe ends a command quietly", () => {
  compileForNode();
  after(removeCompiled);
  const commands = [
    ["streams", "ls"],
    ["streams", "ls", "--json"],
    ["streams", "describe", "closed/1"],
    ["read", "closed/big"],
    ["read", "closed/big", "--follow"],
    ["cluster", "status", "--watch"],
    ["append", "--help"],
  ];
  for (const { runtime, program } of variantsOf(runtimePrograms).filter(
    ({ runtime }) => runtime !== "deno" || hasDeno,
  )) {
    test(`on ${runtime}`, { timeout }, async () => {
      for (const args of commands) {
        const [command = "", ...rest] = [...program, ...args];
        const child = spawn(command, rest, {
          stdio: ["ignore", "pipe", "pipe"],
          env: { ...process.env, TAILRACE_SERVER: node.url },
        });
        child.stdout.destroy();
        let stderr = "";
        child.stderr.on("data", (chunk: Buffer) => {
          stderr += chunk;
        });
        const code = await new Promise((resolve) => child.once("close", resolve));
        assert.deepEqual({ code, stderr }, { code: 0, stderr: "" }, args.join(" "));
      }
    });
  }
});

test("a line that is too long for the stream is named, and the lines before it are appended", { timeout }, async () => {
  await runCli(node.url, ["streams", "create", "long", "--record-max-bytes", "100"]);
  const [one, two] = [path.join(folder, "one"), path.join(folder, "two")];
  fs.writeFileSync(one, "a\nb\n");
  fs.writeFileSync(two, `c\n${"x".repeat(200)}\nd\n`);
  const { code, stderr } = await runCli(node.url, ["append", "long", one, two]);
  assert.deepEqual(
    { code, stderr },
    {
      code: 1,
      stderr:
        `tailrace: ${two}, line 2 exceeds the maximum record size (record_max_bytes is 100). Split the line, then append the input ` +
        "from this line on. 3 records were appended, the last one at offset 2.\n",
    },
  );
  assert.equal((await runCli(node.url, ["read", "long"])).stdout.toString(), "a\nb\nc\n");
});

test("a connection that breaks while the lines before an overlong line are appended", { timeout }, async () => {
  await runCli(node.url, ["streams", "create", "long/lost", "--record-max-bytes", "100"]);
  const proxy = await startChangingProxy(node.url);
  try {
    // The first response rejects the whole batch. Truncate the second, for the lines before the long one.
    proxy.changeNext((rejection) => {
      proxy.changeNext((answer) => ({ ...answer, body: new Uint8Array(0) }));
      return rejection;
    });
    const input = Buffer.from(`a\nb\n${"x".repeat(200)}\n`);
    const { code, stderr } = await runCli(proxy.http2Url, ["append", "long/lost"], input);
    assert.equal(code, 5, stderr);
    assert.match(
      stderr,
      /^tailrace: lost the connection to the node \(.*\)\. It is not known whether the next 2 records were appended, from standard input, line 1 on\. Read the stream to see which of them arrived\.\n$/,
    );
    assert.equal((await runCli(node.url, ["read", "long/lost"])).stdout.toString(), "a\nb\n");
  } finally {
    await proxy.close();
  }
});

test("verify stops reading receipts from an endless standard input", { timeout }, async () => {
  const verify = startCli(node.url, ["verify", "s", "--receipt", "-"]);
  const spaces = Buffer.alloc(1 << 20, " ");
  // The input is never closed.
  for (let megabytes = 0; megabytes <= 256; megabytes++) await verify.write(spaces);
  const { code, stderr } = await verify.ended;
  const says = "cannot read standard input: it is larger than 268435456 bytes. Verify fewer receipts at a time.";
  assert.deepEqual({ code, stderr }, { code: 2, stderr: `tailrace: ${says}\n` });
});

describe("a server that is not the API port of a node is reported", () => {
  const commands = [
    ["append", "s"],
    ["append", "s", "--producer", "p"],
    ["read", "s"],
    ["streams", "ls"],
  ];
  test("the peer port", { timeout }, async () => {
    for (const args of commands) {
      const { code, stderr } = await runCli(peerUrl, args, Buffer.from("a\n"));
      assert.equal(code, 1, stderr);
      assert.match(stderr, /^tailrace: the server is not the API port of a tailrace node: .*\. Give the address of a /);
    }
  });

  test("a web server", { timeout }, async () => {
    const page = { "content-type": "text/html" };
    const servers = {
      "answered with a web page": http2.createServer((_, response) => response.writeHead(200, page).end("<html>")),
      "does not speak HTTP/2": http.createServer((_, response) => response.writeHead(200, page).end("<html>")),
    };
    for (const [says, server] of Object.entries(servers)) {
      await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
      const address = server.address();
      assert.ok(address !== null && typeof address === "object");
      for (const args of commands) {
        const { stderr } = await runCli(`http://127.0.0.1:${address.port}`, args, Buffer.from("a\n"));
        assert.ok(stderr.includes(says), stderr);
      }
      server.close();
    }
  });
});
