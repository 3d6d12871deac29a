/** HTTP/1.1 connections stay open, also after requests that ask for another protocol, on each runtime. */
import assert from "node:assert/strict";
import { execFile, spawnSync } from "node:child_process";
import net from "node:net";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

before(() => compileForNode(), { timeout: 120_000 });
after(removeCompiled);

const upgrade = "connection: Upgrade, HTTP2-Settings\r\nupgrade: h2c\r\nhttp2-settings: \r\n";

const post = (headers: string) =>
  `POST /v1/streams/a/records HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: text/plain\r\n${headers}\r\n`;
const append = (body: string, headers = "") => post(`content-length: ${body.length}\r\n${headers}`) + body;
const health = (headers = "") => `GET /healthz HTTP/1.1\r\nhost: 127.0.0.1\r\n${headers}\r\n`;

const slow = { timeout: 120_000 };
const hasCurl = unless(/HTTP2/.test(`${spawnSync("curl", ["--version"]).stdout}`), "curl with HTTP/2 is not installed");

for (const { runtime, program } of runtimePrograms) {
  const data = temporaryFolder();
  describe(runtime, unless(runtime !== "deno" || hasDeno, "Deno is not installed"), () => {
    let node: NodeProcess;
    before(async () => {
      node = await startNode({ data, program });
    }, slow);
    after(() => node.end("SIGKILL"));

    test("one connection serves requests one after the other, with and without an Upgrade", slow, async () => {
      const { socket, send } = connect(node.url);
      // More than 10 rounds, so that the runtime would warn of leaked listeners.
      for (let round = 0; round < 12; round++) {
        for (const request of [health(), append("plain"), health(upgrade), append("small", upgrade)])
          await send(request, [200]);
      }
      socket.destroy();
      assert.doesNotMatch(node.output(), /MaxListeners/);
    });

    test("the body of an Upgrade may arrive after its headers", slow, async () => {
      const { socket, send } = connect(node.url);
      await send(post(`content-length: 4\r\nexpect: 100-continue\r\n${upgrade}`), [100]);
      await send(`late${health()}`, [200, 200]);
      socket.destroy();
    });

    test("requests pipelined around an Upgrade are answered", slow, async () => {
      const pipelines = [
        [health(upgrade), health()],
        [append("small", upgrade), append("next")],
        [`${post(`transfer-encoding: chunked\r\n${upgrade}`)}1\r\nx\r\n0\r\n\r\n`, health()],
        [append("x".repeat(900_000), upgrade), health(upgrade), health()],
        [append("first"), health(upgrade), append("last")],
        [append("first"), append("x".repeat(900_000), upgrade), append("last")],
        [append("not named by Connection", "upgrade: h2c\r\n"), health()],
      ];
      for (const requests of pipelines) {
        const { socket, send } = connect(node.url);
        const statuses = requests.map(() => 200);
        await send(requests.join(""), statuses);
        await send(requests.join(""), statuses);
        socket.destroy();
      }
    });

    test("curl --http2 appends twice on one connection", { ...slow, ...hasCurl }, async () => {
      const url = `${node.url}/v1/streams/curl/records`;
      const request = ["--http2", "-H", "content-type: text/plain", "-d", "hello"];
      const report = ["-s", "-w", "%{stderr}%{http_code} %{num_connects}\n"];
      const { stderr } = await promisify(execFile)("curl", [...request, ...report, url, url]);
      assert.equal(stderr, "200 1\n200 0\n");
      const stored = await fetch(url, { headers: { accept: "text/plain" } });
      assert.equal(await stored.text(), "hello\nhello\n");
    });
  });
}

/** `send` writes its text, and expects responses with these statuses. */
function connect(url: string) {
  const socket = net.connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
  let received = "";
  socket.on("data", (bytes) => {
    received += bytes;
  });
  const statuses = () => [...received.matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, status]) => Number(status));
  const send = async (text: string, expected: readonly number[]) => {
    received = "";
    socket.write(text);
    await until(
      () => statuses().length >= expected.length || socket.destroyed,
      () => `Sent ${text.slice(0, 400)}, and received ${received}`,
    );
    assert.deepEqual(statuses(), expected);
  };
  return { socket, send };
}
