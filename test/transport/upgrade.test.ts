/** HTTP/1.1 requests that ask for another protocol, on each runtime. */
import assert from "node:assert/strict";
import net from "node:net";
import { after, before, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

before(() => compileForNode(), { timeout: 120_000 });
after(removeCompiled);

const upgrade = "connection: Upgrade, HTTP2-Settings\r\nupgrade: h2c\r\nhttp2-settings: \r\n";

function append(body: string, headers = ""): string {
  const fields = `host: 127.0.0.1\r\ncontent-type: text/plain\r\ncontent-length: ${body.length}\r\n${headers}`;
  return `POST /v1/streams/a/records HTTP/1.1\r\n${fields}\r\n${body}`;
}

const health = (headers = "") => `GET /healthz HTTP/1.1\r\nhost: 127.0.0.1\r\n${headers}\r\n`;

for (const { runtime, program } of runtimePrograms) {
  const options = { ...unless(runtime !== "deno" || hasDeno, "Deno is not installed"), timeout: 120_000 };
  test(
    `${runtime}: requests pipelined around an Upgrade are answered, unless the client is told to reconnect`,
    options,
    async () => {
      const node = await startNode({ data: temporaryFolder(), program });
      const pipelines = [
        [health(upgrade), health()],
        [append("small", upgrade), append("next")],
        [append("x".repeat(900_000), upgrade), health(upgrade), health()],
        [append("first"), health(upgrade), append("last")],
      ];
      for (const requests of pipelines) {
        const socket = net.connect(Number(new URL(node.url).port), "127.0.0.1").on("error", () => {});
        let text = "";
        socket.on("data", (bytes) => {
          text += bytes;
        });
        socket.write(requests.join(""));
        const statuses = () => [...text.matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, status]) => status);
        const mayClose = runtime === "deno" || (runtime === "node" && requests[0]?.startsWith("POST") === true);
        const isToldToReconnect = () => mayClose && /^connection: close/im.test(text);
        await until(
          () => statuses().length === requests.length || isToldToReconnect(),
          () => text,
        );
        assert.deepEqual(new Set(statuses()), new Set(["200"]));
        socket.destroy();
      }
      await node.end("SIGKILL");
    },
  );
}
