/** The sender's HTTP client on each runtime, against servers on loopback. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import * as http from "node:http";
import * as https from "node:https";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import type { TLSSocket } from "node:tls";
import { promisify } from "node:util";
import { type CertificateState, TestAuthority } from "../support/certificates.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { compileForNode, hasDeno, programsOf, removeCompiled } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";

const source = "test/push/support/poster.ts";
const folder = temporaryFolder();
const servers: net.Server[] = [];
const ports = { plain: 0, secure: 0, expired: 0, untrusted: 0, proxy: 0, abrupt: 0, down: 0 };
let authority: TestAuthority;
let requests: { path: string; bytes: number; name: unknown; port: number | undefined }[] = [];

function respond(request: http.IncomingMessage, response: http.ServerResponse): void {
  const { socket, url = "" } = request;
  const seen = { path: url, bytes: 0, name: (socket as TLSSocket).servername, port: socket.remotePort };
  requests.push(seen);
  const early = /^\/early\/(\d+)/.exec(url)?.[1];
  if (early !== undefined) return void response.writeHead(Number(early), { connection: "close" }).end();
  const endlessly = (write: () => void) => {
    const timer = setInterval(write, 1);
    socket.once("close", () => clearInterval(timer));
  };
  request.on("data", (data: Buffer) => {
    seen.bytes += data.length;
    if (url.startsWith("/limited") && seen.bytes > 100_000) socket.destroy();
  });
  request.on("end", () => {
    if (url === "/redirect") response.writeHead(307, { location: "/elsewhere" }).end();
    else if (url === "/endless") endlessly(() => response.write(Buffer.alloc(8 << 10)));
    else if (url === "/interim") endlessly(() => socket.write("HTTP/1.1 102 Processing\r\n\r\n".repeat(200)));
    else if (url !== "/silent") response.end("ok");
  });
}

async function listen(server: net.Server): Promise<number> {
  servers.push(server);
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as net.AddressInfo).port;
}

async function listenSecurely(issuer: TestAuthority, state: CertificateState): Promise<number> {
  const hosts = [{ type: "dns", value: "hook.test" }] as const;
  const { certificate, key } = await issuer.make({ kind: "server", name: "hook", hosts }, state);
  return await listen(https.createServer({ cert: certificate, key }, respond));
}

before(async () => {
  compileForNode(source);
  authority = await TestAuthority.create(path.join(folder, "known"));
  ports.plain = await listen(http.createServer(respond));
  ports.secure = await listenSecurely(authority, "valid");
  ports.expired = await listenSecurely(authority, "expired");
  ports.untrusted = await listenSecurely(await TestAuthority.create(path.join(folder, "unknown")), "valid");
  ports.proxy = await listen(http.createServer((_, response) => response.writeHead(502).end()));
  const unavailable = (socket: net.Socket) => socket.end("HTTP/1.1 503 \r\n\r\n", () => socket.destroy());
  ports.abrupt = await listen(
    net.createServer((socket) => socket.on("error", () => {}).once("data", () => unavailable(socket))),
  );
  ports.down = await listen(net.createServer((socket) => socket.destroy()));
});
after(() => {
  for (const server of servers) server.close();
  removeCompiled();
});

for (const { runtime, program } of programsOf(source)) {
  const [command = "", ...args] = program;
  /** The poster must end by itself, so it has closed its connections. */
  const post = async (urls: readonly string[], variables: Record<string, string> = {}): Promise<unknown[]> => {
    requests = [];
    const env = { ...process.env, NODE_EXTRA_CA_CERTS: authority.ca, ...variables };
    return JSON.parse((await promisify(execFile)(command, [...args, ...urls], { env })).stdout);
  };
  const secure = (page: string) => `https://hook.test:${ports.secure}${page}`;

  describe(`on ${runtime}, a push`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    test("goes to the checked address with TLS for the name, on one connection, and past any proxy", async () => {
      const proxy = `http://127.0.0.1:${ports.proxy}`;
      const names = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"].flatMap((name) => [name, name.toLowerCase()]);
      const variables = { ...Object.fromEntries(names.map((name) => [name, proxy])), NO_PROXY: "", no_proxy: "" };
      const urls = [secure("/"), secure("/large"), secure("/"), `http://hook.test:${ports.plain}/large`];
      assert.deepEqual(await post(urls, { ...variables, NODE_USE_ENV_PROXY: "1" }), [200, 200, 200, 200]);
      assert.deepEqual(
        requests.map(({ bytes }) => bytes),
        [2, 4 << 20, 2, 4 << 20],
      );
      const connections = new Set(requests.slice(0, 3).map(({ name, port }) => `${name} ${port}`));
      assert.deepEqual([...connections], [`hook.test ${requests[0]?.port}`]);
    });

    test("is not sent without a valid certificate, whatever the environment says", async () => {
      const hosts = [
        ...["other.test", "127.0.0.1", "a!b.test"].map((host) => `${host}:${ports.secure}`),
        ...[ports.expired, ports.untrusted, ports.plain].map((port) => `hook.test:${port}`),
      ];
      const urls = hosts.map((host) => `https://${host}/`);
      const [name, address, odd, expired, untrusted, plain] = await post(urls, { NODE_TLS_REJECT_UNAUTHORIZED: "0" });
      assert.equal(name, "unreachable: the server's certificate is not valid for other.test");
      assert.equal(address, "unreachable: the server's certificate is not valid for 127.0.0.1");
      assert.match(String(odd), /^unreachable: /);
      // Deno reports an expired certificate of an extra authority as untrusted.
      assert.match(String(expired), runtime === "deno" ? /^unreachable: .*certificate/ : /^unreachable: .*has expired/);
      assert.match(String(untrusted), /^unreachable: .* not trusted .*NODE_EXTRA_CA_CERTS/);
      assert.match(String(plain), /^unreachable: .*TLS/);
      assert.deepEqual(requests, []);
    });

    test("gets the response of an endpoint that closes without reading the body", { timeout: 60_000 }, async () => {
      const urls = ["medium", "large"].flatMap((size) => [
        `http://hook.test:${ports.abrupt}/${size}`,
        `http://hook.test:${ports.plain}/early/413/${size}`,
        secure(`/early/429/${size}`),
      ]);
      assert.deepEqual(await post(urls), [503, 413, 429, 503, 413, 429]);
    });

    test("that breaks off counts only if the endpoint waits for requests", { timeout: 60_000 }, async () => {
      const urls = [`http://hook.test:${ports.down}/large`, `http://hook.test:${ports.plain}/limited/large`];
      const kinds = (await post(urls)).map((outcome) => String(outcome).split(":")[0]);
      assert.deepEqual(kinds, ["unreachable", "unanswered"]);
    });

    test("follows no redirect, and outlasts endless responses and silence", async () => {
      const pages = ["/redirect", "/silent", "/endless", "/interim", "/"];
      assert.deepEqual(await post(pages.map(secure)), [
        307,
        "unanswered: the timeout passed without a response",
        200,
        "unanswered: the response's head is over the limit of 32768 bytes",
        200,
      ]);
      assert.deepEqual(
        requests.map(({ path }) => path),
        pages,
      );
    });
  });
}
