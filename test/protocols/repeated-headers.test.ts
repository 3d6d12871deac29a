/** Unusual headers, such as repeated ones, mean the same on each runtime and in both versions of HTTP. */
import assert from "node:assert/strict";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { headers as headersFrame } from "../support/http2-frames.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { Http2Socket } from "../transport/support/http2.ts";
import type { Entry } from "./support/audited-node.ts";
import { audience, Credentials, issuer, storePolicy } from "./support/secured-node.ts";

type Header = readonly [name: string, value: string];

const folder = temporaryFolder();
const listed = "/v1/streams";
let known: Credentials;
before(
  async () => {
    compileForNode();
    known = await Credentials.create(path.join(folder, "certs"));
  },
  { timeout: 60_000 },
);
after(removeCompiled);

for (const { runtime, program } of runtimePrograms)
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    let node: NodeProcess;
    const start = async () => {
      const data = path.join(folder, runtime);
      await storePolicy(data, { roles: new Map(), rules: [] }, []);
      const tokens = ["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
      node = await startNode({ data, program, args: [...tokens, "--trusted-proxies", "127.0.0.1"] });
    };
    before(start, { timeout: 60_000 });
    after(async () => assert.equal(await node.end("SIGTERM"), 0, node.output()));

    for (const [version, get] of Object.entries({ "HTTP/1.1": getByHttp1, "HTTP/2": getByHttp2 })) {
      test(`two credentials are rejected over ${version}, since a proxy may have checked the other one`, {
        timeout: 30_000,
      }, async () => {
        const valid = (await known.token("a")).headers["authorization"] ?? "";
        const statuses = [];
        for (const values of [[valid], [valid, valid], [valid, "Bearer other"], ["Bearer other", valid], [valid, ""]]) {
          statuses.push(
            await get(
              node.url,
              values.map((value): Header => ["authorization", value]),
            ),
          );
        }
        assert.deepEqual(statuses, [200, 401, 401, 401, 401]);
      });

      test(`white space around a credential is ignored over ${version}`, { timeout: 30_000 }, async () => {
        const valid = (await known.token("a")).headers["authorization"] ?? "";
        const statuses = [];
        for (const value of [`${valid} `, ` \t${valid}\t `, "Bearer ", " "]) {
          statuses.push(await get(node.url, [["authorization", value]]));
        }
        assert.deepEqual(statuses, [200, 200, 401, 401]);
      });

      test(`the last of several lines of X-Forwarded-For names the client over ${version}`, {
        timeout: 30_000,
      }, async () => {
        const addresses = () =>
          node
            .output()
            .split("\n")
            .flatMap((line): string[] =>
              line.includes('"audit":') ? [(JSON.parse(line).audit as Entry).address] : [],
            );
        const client = version === "HTTP/2" ? "192.0.2.2" : "192.0.2.1";
        const lines: readonly Header[] = [
          ["x-forwarded-for", "198.51.100.1"],
          ["x-forwarded-for", `198.51.100.2, ${client}`],
          ["x-forwarded-for", "127.0.0.1"],
        ];
        assert.equal(await get(node.url, lines), 401);
        await until(() => addresses().includes(client), node.output.bind(node));
        assert.doesNotMatch(addresses().join(), /198/);
      });
    }
  });

/** Returns the status. */
function getByHttp1(url: string, headers: readonly Header[]): Promise<number> {
  const { hostname, port } = new URL(url);
  const lines = [["host", hostname], ["connection", "close"], ...headers].map(
    ([name, value]) => `${name}: ${value}\r\n`,
  );
  return new Promise((resolve, reject) => {
    const socket = net.connect(Number(port), hostname);
    let answer = "";
    socket.on("data", (bytes) => {
      answer += String(bytes);
    });
    socket.on("error", reject);
    socket.on("close", () => resolve(Number(/^HTTP\/1\.1 (\d+)/.exec(answer)?.[1])));
    socket.write(`GET ${listed} HTTP/1.1\r\n${lines.join("")}\r\n`);
  });
}

/** Returns the status. */
async function getByHttp2(url: string, headers: readonly Header[]): Promise<number> {
  const client = new Http2Socket(url);
  const request: readonly Header[] = [
    [":method", "GET"],
    [":scheme", "http"],
    [":path", listed],
    [":authority", "localhost"],
  ];
  client.send(headersFrame(1, [...request, ...headers], 1));
  await until(() => client.ended.has(1) || client.isClosed);
  client.socket.destroy();
  return Number(client.answers.get(1)?.fields[":status"]);
}
