/** A node behind HAProxy, which forwards TCP and reports the client's address by the PROXY protocol, on each runtime. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { pipeline } from "node:stream";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { type CertificateFiles, TestAuthority } from "../support/certificates.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { hasHaproxy, startHaproxy } from "../support/haproxy.ts";
import { variantsOf } from "../support/long.ts";
import { type NodeProcess, type ServerProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
const timeout = 120_000;
/** The node trusts the PROXY headers of both proxies, but only the second may terminate TLS. */
const [passing, terminating] = ["127.0.0.2", "127.0.0.3"] as const;
const canRun = process.platform === "linux" && hasHaproxy && toolPath("curl") !== undefined;

describe("the PROXY protocol", unless(canRun, "it needs Linux, HAProxy and curl"), () => {
  let authority: TestAuthority;
  let server: CertificateFiles;
  let client: CertificateFiles;
  before(async () => {
    compileForNode();
    authority = await TestAuthority.create(path.join(folder, "certs"));
    [server, client] = [await authority.server(), await authority.client("billing")];
    fs.copyFileSync(server.key, `${server.cert}.key`);
  });
  after(removeCompiled);

  /** Resolves with the status. */
  async function curl(from: string, url: string, ...flags: string[]): Promise<number> {
    const common = ["-sS", "--noproxy", "*", "--cacert", authority.ca, "--interface", from, "-o", "/dev/null"];
    return Number((await promisify(execFile)("curl", [...common, "-w", "%{http_code}", ...flags, url])).stdout);
  }

  for (const { runtime, program } of variantsOf(runtimePrograms))
    describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
      let node: NodeProcess;
      let proxy: ServerProcess;
      const ports = { text: 0, binary: 0, terminated: 0, untrusted: 0 };
      before(async () => {
        const args = [
          ...["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca],
          ...["--proxy-protocol-from", `${passing},${terminating}`, "--trusted-proxies", terminating],
          ...["--client-connections-max", "3"],
        ];
        node = await startNode({ data: path.join(folder, runtime), program, args, ca: authority.pem });
        const [text = 0, binary = 0, terminated = 0, untrusted = 0] = await freePorts("127.0.0.1", 4);
        Object.assign(ports, { text, binary, terminated, untrusted });
        const route = (port: number, bind: string, send: string) =>
          `listen p${port}\n bind 127.0.0.1:${port} ${bind}\n server node ${new URL(node.url).host} ${send}`;
        const tls = `ssl crt ${server.cert} alpn h2,http/1.1`;
        proxy = await startHaproxy(
          [
            route(text, "", `source ${passing} send-proxy`),
            route(binary, "", `source ${passing} send-proxy-v2 proxy-v2-options crc32c`),
            route(terminated, tls, `source ${terminating} send-proxy-v2-ssl`),
            route(untrusted, "", "source 127.0.0.4 send-proxy"),
          ].join("\n"),
        );
      });
      after(async () => {
        await proxy.end("SIGKILL");
        await node.end("SIGKILL");
      });
      const via = (port: number, scheme = "https") => `${scheme}://127.0.0.1:${port}`;
      const untilLogged = (text: RegExp) =>
        until(
          () => text.test(node.output()),
          () => node.output(),
        );

      test("the audit log has the client's address, not one that it forges", { timeout }, async () => {
        let number = 10;
        for (const port of [ports.text, ports.binary, ports.terminated]) {
          for (const version of ["--http1.1", "--http2"]) {
            const from = `127.0.0.${number++}`;
            assert.equal(await curl(from, `${via(port)}/v1/streams`, version, "-H", "x-forwarded-for: 192.0.2.1"), 401);
            await untilLogged(new RegExp(`"address":"${from}"`));
          }
        }
        assert.doesNotMatch(node.output(), /192\.0\.2\.1/);
      });

      test("a client's certificate reaches the node, and TLS is still required", { timeout }, async () => {
        const certificate = ["--cert", client.cert, "--key", client.key];
        assert.equal(await curl("127.0.0.20", `${via(ports.binary)}/version`, ...certificate), 403);
        await untilLogged(/"address":"127\.0\.0\.20","subject":"cert:billing"/);
        assert.equal(await curl("127.0.0.20", `${via(ports.binary, "http")}/healthz`), 400);
      });

      test("each client behind the proxy has its own limit of connections", { timeout }, async () => {
        const open = () => net.connect({ host: "127.0.0.1", port: ports.text, localAddress: "127.0.0.21" });
        const sockets = [open(), open(), open()];
        const statusOf = (from: string) => curl(from, `${via(ports.text)}/v1/streams`);
        await until(async () => (await statusOf("127.0.0.21")) === 429);
        assert.equal(await statusOf("127.0.0.22"), 401);
        for (const socket of sockets) socket.destroy();
        await until(async () => (await statusOf("127.0.0.21")) === 401);
      });

      test("a health check from the proxy's address needs no header", { timeout }, async () => {
        assert.equal(await curl(passing, `${node.url}/readyz`), 200);
      });

      test("a header is rejected from any other sender, even through the proxy", { timeout }, async () => {
        await assert.rejects(curl("127.0.0.23", `${via(ports.untrusted)}/healthz`));
        await untilLogged(/A client at 127\.0\.0\.4 sent a header of the PROXY protocol.*--proxy-protocol-from/);
        assert.equal(await curl("127.0.0.23", `${via(ports.text, "http")}/healthz`, "--haproxy-protocol"), 400);
      });

      test("a header and a TLS handshake may arrive in one packet", { timeout }, async () => {
        const relay = net.createServer((incoming) => {
          incoming.once("data", (hello: Buffer) => {
            const outgoing = net.connect({ host: "127.0.0.1", port: portOf(node.url), localAddress: passing });
            outgoing.write(Buffer.concat([Buffer.from("PROXY TCP4 192.0.2.9 192.0.2.2 1 2\r\n"), hello]));
            pipeline(incoming, outgoing, incoming, () => {});
          });
        });
        const [port = 0] = await freePorts("127.0.0.1", 1);
        await once(relay.listen(port, "127.0.0.1"), "listening");
        assert.equal(await curl("127.0.0.24", `${via(port)}/v1/streams`).finally(() => relay.close()), 401);
        await untilLogged(/"address":"192\.0\.2\.9"/);
      });

      test("a header may arrive in pieces, and an invalid one ends the connection", { timeout }, async () => {
        const request = "GET /v1/streams HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n";
        const pieces = ["PR", "OXY TCP6 fdaa:0:1:a7b::2 ::1 1", " 2\r", `\n${request.slice(0, 2)}`, request.slice(2)];
        assert.match(await exchange(node.url, pieces), /^HTTP\/1.1 401/);
        await untilLogged(/"address":"fdaa:0:1:a7b::2"/);
        assert.match(await exchange(node.url, [`PROXY TCP4 nobody\r\n${request}`]), /Cannot accept the PROXY header/);
      });
    });

  test("a node on loopback warns that it is open, because the proxy exposes it", { timeout }, async () => {
    const node = await startNode({ data: path.join(folder, "open"), args: ["--proxy-protocol-from", passing] });
    const metrics = await (await fetch(`${node.url}/metrics`)).text();
    await node.end("SIGKILL");
    assert.match(metrics, /^tailrace_exposures 2$/m);
  });
});

function portOf(url: string): number {
  return Number(new URL(url).port);
}

/** Sends each piece in its own packet from the terminating proxy's address. Resolves with the response. */
async function exchange(url: string, pieces: readonly string[]): Promise<string> {
  const socket = net.connect({ host: "127.0.0.1", port: portOf(url), localAddress: terminating });
  socket.setNoDelay(true);
  const response = socket.toArray();
  for (const piece of pieces) await new Promise((resolve) => socket.write(piece, () => setTimeout(resolve, 20)));
  return Buffer.concat(await response).toString();
}
