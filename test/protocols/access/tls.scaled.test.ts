/**
 * The port of a node with certificates: every protocol in both versions of HTTP, by TLS 1.2 and 1.3, on each runtime.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as http2 from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import * as tls from "node:tls";
import { isDeepStrictEqual } from "node:util";
import { getSecurely, TestAuthority } from "../../support/certificates.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type NodeProcess, startNode } from "../../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, scaledPrograms } from "../../support/runtimes.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { readAnswer } from "../../transport/support/http1.ts";
import { Http2Socket } from "../../transport/support/http2.ts";
import { allCallers } from "../support/callers.ts";
import { rawRequest } from "../support/raw-call.ts";

const folder = temporaryFolder();
const hasOpenssl = unless(spawnSync("openssl", ["version"]).status === 0, "OpenSSL is not installed");
const versions = ["TLSv1.2", "TLSv1.3"] as const;
/** How long a client may take for its handshake (`handshakeMaxMs`), with time for a slow machine. */
const handshakeEndMs = { least: 29_000, most: 45_000 };

let authority: TestAuthority;
let flags: readonly string[] = [];
/** One node per runtime. */
const nodes: NodeProcess[] = [];
before(async () => {
  compileForNode();
  authority = await TestAuthority.create(path.join(folder, "certs"));
  const { cert, key } = await authority.server();
  flags = ["--tls-cert", cert, "--tls-key", key];
});
after(async () => {
  await Promise.all(nodes.map((node) => node.end("SIGTERM")));
  removeCompiled();
});

for (const { runtime, program } of scaledPrograms)
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    let node: NodeProcess;
    before(async () => {
      node = await startNode({ data: path.join(folder, runtime), program, args: flags, ca: authority.pem });
      nodes.push(node);
    });

    for (const version of versions) {
      const trust = () => ({ ca: authority.pem, minVersion: version, maxVersion: version });

      test(`every protocol works with ${version}`, { timeout: 60_000 }, async () => {
        for (const [number, caller] of allCallers(node.url, undefined, trust()).entries()) {
          const stream = `${version}-${number}`;
          const records = [{ value: Buffer.from(caller.name).toString("base64") }];
          const appended = await caller.call("LogService/Append", { stream, records });
          assert.equal(appended.error, undefined, `${caller.name}: ${appended.error?.message}`);
          const request = { streams: [{ stream, start: { earliest: true }, endOffset: "1" }] };
          const { answers, error } = await caller.call("LogService/Tail", request);
          assert.equal(error, undefined, `${caller.name}: ${error?.message}`);
          assert.match(JSON.stringify(answers), new RegExp(records[0]?.value ?? ""), caller.name);
          caller.close();
        }
      });

      test(`the client chooses the version of HTTP in the handshake of ${version}`, { timeout: 30_000 }, async () => {
        const chosen: Record<string, unknown> = {};
        for (const offered of [["h2", "http/1.1"], ["http/1.1", "h2"], ["h2"], ["http/1.1"], []]) {
          const socket = await connect(node, { ...trust(), ALPNProtocols: offered });
          chosen[offered.join()] = [socket.getProtocol(), socket.alpnProtocol || "none"];
          socket.destroy();
        }
        assert.deepEqual(chosen, {
          "h2,http/1.1": [version, "h2"],
          "http/1.1,h2": [version, "h2"],
          h2: [version, "h2"],
          "http/1.1": [version, "http/1.1"],
          "": [version, "none"],
        });
      });

      test(`REST works in both versions of HTTP with ${version}`, { timeout: 30_000 }, async () => {
        const url = `${node.url}/v1/streams/rest/records`;
        const session = http2.connect(node.url, trust());
        const headers = { "content-type": "text/plain" };
        const posted = await rawRequest(
          node.url,
          { path: "/v1/streams/rest/records", headers, body: Buffer.from("by REST") },
          session,
        );
        assert.equal(posted.status, 200, posted.body.toString());
        const { status, body } = await getSecurely(url, { ...trust() });
        assert.equal(status, 200);
        assert.match(body, /by REST|YnkgUkVTVA/);
      });
    }

    test("TLS 1.1 is rejected", { timeout: 30_000 }, async () => {
      const answer = await exchange(node, clientHello([3, 2]));
      const [kind, , , , , level, alert] = answer;
      assert.deepEqual({ kind, level, alert }, { kind: 21, level: 2, alert: 70 }, answer.toString("hex"));
    });

    test("a request without TLS gets an error that says what to do", { timeout: 30_000 }, async () => {
      const plain = node.url.replace("https:", "http:");
      const { status, body } = await readAnswer(plain, { path: "/healthz" });
      const message = "This port requires TLS. Use https:// instead of http://";
      assert.deepEqual([status, JSON.parse(`${body}`)], [400, { code: "invalid_argument", message }]);
      const client = new Http2Socket(plain);
      await until(() => client.isClosed);
      assert.equal(client.goAway, message);
    });

    test("clients that can't connect are counted by reason, and the first of each is logged", {
      ...hasOpenssl,
      timeout: 60_000,
    }, async () => {
      const own = await startNode({
        data: path.join(folder, `${runtime}-failures`),
        program,
        args: flags,
        ca: authority.pem,
      });
      const failures = async () => {
        const { body } = await getSecurely(`${own.url}/metrics`, { ca: authority.pem });
        const counted = [...body.matchAll(/^tailrace_tls_failures_total\{reason="(\w+)"\} (\d+)$/gm)];
        return Object.fromEntries(counted.map(([, reason, count]) => [reason, Number(count)]));
      };
      // Clients that are served don't count.
      for (const caller of allCallers(own.url, undefined, { ca: authority.pem })) {
        assert.equal((await caller.call("LogService/Append", { stream: "a", records: [{}] })).error, undefined);
        caller.close();
      }
      const expected = {
        without_tls: 0,
        unexpected_tls: 0,
        certificate_rejected: 0,
        disconnected: 0,
        handshake_failed: 0,
        proxy_header: 0,
      };
      assert.deepEqual(await failures(), expected);
      const { port } = new URL(own.url);
      const openssl = ["s_client", "-verify_return_error", "-connect", `127.0.0.1:${port}`];
      for (let count = 1; count <= 2; count++) {
        await readAnswer(own.url.replace("https:", "http:"), { path: "/healthz" });
        for (const version of ["-tls1_2", "-tls1_3"]) spawnSync("openssl", [...openssl, version], { input: "" });
        (await connect(own, { ca: authority.pem })).destroy();
        await exchange(own, clientHello([3, 2]));
        Object.assign(expected, { without_tls: count, certificate_rejected: 2 * count });
        Object.assign(expected, { disconnected: count, handshake_failed: count });
        await until(async () => isDeepStrictEqual(await failures(), expected), own.output.bind(own));
      }
      const logged = own
        .output()
        .split("\n")
        .flatMap((line) => (line.includes('"reason":') ? [JSON.parse(line)] : []));
      assert.deepEqual(
        logged.map(({ reason, address }) => [reason, address]),
        ["without_tls", "certificate_rejected", "disconnected", "handshake_failed"].map((reason) => [
          reason,
          "127.0.0.1",
        ]),
      );
      assert.equal(await own.end("SIGTERM"), 0);
    });

    test("while a port moves to TLS, it serves clients with and without it", { timeout: 60_000 }, async () => {
      const args = [...flags, "--tls-mode", "optional"];
      const moving = await startNode({
        data: path.join(folder, `${runtime}-moving`),
        program,
        args,
        ca: authority.pem,
      });
      const urls = [moving.url, moving.url.replace("https:", "http:")];
      for (const [at, url] of urls.entries()) {
        for (const [number, caller] of allCallers(url, undefined, at === 0 ? { ca: authority.pem } : {}).entries()) {
          const { answers, error } = await caller.call("LogService/Append", { stream: `s${number}`, records: [{}] });
          assert.equal(error, undefined, `${url}, ${caller.name}: ${error?.message}`);
          assert.equal(answers[0]?.["nextOffset"], String(at + 1));
          caller.close();
        }
      }
      assert.equal(await moving.end("SIGTERM"), 0);
    });
  });

test("a client that tries TLS on a port without it is counted, too", { timeout: 60_000 }, async () => {
  const node = await startNode({ data: path.join(folder, "plain") });
  await assert.rejects(getSecurely(node.url.replace("http:", "https:"), { ca: authority.pem }));
  const { body } = await readAnswer(node.url, { path: "/metrics" });
  assert.match(`${body}`, /^tailrace_tls_failures_total\{reason="unexpected_tls"\} 1$/m);
  assert.equal(await node.end("SIGTERM"), 0);
});

test("clients that stall in their handshake are disconnected, without affecting others", {
  timeout: 60_000,
}, async () => {
  assert.notEqual(nodes.length, 0);
  await Promise.all(nodes.map(stopInHandshake));
});

async function stopInHandshake(node: NodeProcess): Promise<void> {
  const hello = clientHello([3, 3]);
  const before = await connections(node);
  const beginnings = { "one byte": hello.subarray(0, 1), half: hello.subarray(0, 30), hello };
  const ends = Object.entries(beginnings).map(async ([name, bytes]) => {
    const begin = performance.now();
    await exchange(node, bytes);
    return { name, ms: performance.now() - begin };
  });
  const garbage = Buffer.concat([Buffer.from([0x16, 3, 1, 0, 200]), Buffer.alloc(200, 7)]);
  const beginMs = performance.now();
  await exchange(node, garbage);
  assert.ok(performance.now() - beginMs < 20_000, "garbage is rejected without waiting");
  let isOver = false;
  const waiting = Promise.all(ends).finally(() => {
    isOver = true;
  });
  while (!isOver) {
    assert.equal((await getSecurely(`${node.url}/healthz`, { ca: authority.pem })).status, 200);
    await new Promise((resolve) => setTimeout(resolve, 1_000));
  }
  for (const { name, ms } of await waiting) {
    assert.ok(ms > handshakeEndMs.least && ms < handshakeEndMs.most, `${name}: ${ms} ms`);
  }
  assert.equal(node.ending, undefined);
  await until(async () => (await connections(node)) <= before);
}

/** The node's connection count, including the connection of this request. */
async function connections({ url }: NodeProcess): Promise<number> {
  const { body } = await getSecurely(`${url}/metrics`, { ca: authority.pem });
  return Number(/^tailrace_connections (\d+)$/m.exec(body)?.[1]);
}

function connect({ url }: NodeProcess, options: tls.ConnectionOptions): Promise<tls.TLSSocket> {
  const { port } = new URL(url);
  return new Promise((resolve, reject) => {
    const socket = tls.connect({ host: "127.0.0.1", port: Number(port), ...options }, () => resolve(socket));
    socket.on("error", reject);
  });
}

/** Sends bytes without TLS, and resolves with the response when the node disconnects. */
function exchange({ url }: NodeProcess, bytes: Uint8Array): Promise<Buffer> {
  const { port } = new URL(url);
  return new Promise((resolve) => {
    const socket = net.connect(Number(port), "127.0.0.1");
    const chunks: Buffer[] = [];
    socket.on("data", (chunk: Buffer) => chunks.push(chunk));
    socket.on("error", () => {});
    socket.on("close", () => resolve(Buffer.concat(chunks)));
    socket.write(bytes);
  });
}

/** The first message of a client whose newest version of TLS is this (RFC 5246, section 7.4.1.2): 1.1 is [3, 2]. */
function clientHello(version: readonly [number, number]): Buffer {
  // ECDHE with ECDSA, AES-128-CBC with SHA-1 and AES-128-GCM; the curve P-256; uncompressed points; ECDSA with SHA-256.
  const suites = [0xc0, 0x09, 0xc0, 0x2b];
  const extensions = [0, 10, 0, 4, 0, 2, 0, 23, 0, 11, 0, 2, 1, 0, 0, 13, 0, 4, 0, 2, 4, 3];
  const body = [
    ...version,
    ...new Uint8Array(32),
    0,
    0,
    suites.length,
    ...suites,
    1,
    0,
    0,
    extensions.length,
    ...extensions,
  ];
  return Buffer.from([0x16, 3, 1, 0, body.length + 4, 1, 0, 0, body.length, ...body]);
}
