/**
 * A node behind a proxy that terminates TLS, on each runtime: which clients may connect without TLS, and which
 * forwarded addresses are trusted.
 */
import assert from "node:assert/strict";
import * as http from "node:http";
import * as https from "node:https";
import type { AddressInfo } from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { makeHosts, whyNoCuts } from "../cluster/support/hosts.ts";
import { getSecurely, TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { eventually } from "../support/eventually.ts";
import { variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { needsIsolation, unless } from "../support/skip.ts";

const folder = temporaryFolder();
const timeout = 60_000;
const oneAddress = "only Linux has all of 127.0.0.0/8 as addresses";
/** Addresses of the proxy and of others. */
const [proxyAddress, one, other] = ["127.0.0.2", "127.0.0.3", "127.0.0.4"] as const;

let authority: TestAuthority;
let flags: readonly string[] = [];
before(async () => {
  compileForNode();
  authority = await TestAuthority.create(path.join(folder, "certs"));
  const { cert, key } = await authority.server();
  flags = ["--tls-cert", cert, "--tls-key", key, "--trusted-proxies", `${proxyAddress},10.0.0.0/8`];
});
after(removeCompiled);

describe("behind a trusted proxy", unless(process.platform === "linux", oneAddress), () => {
  for (const { runtime, program } of variantsOf(runtimePrograms))
    describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
      let node: NodeProcess;
      let proxy: Proxy;
      before(async () => {
        // Each client may create one stream per second, which shows which requests the node attributes to the same
        // client.
        const args = [...flags, "--stream-creations-max-per-s", "1"];
        node = await startNode({ data: path.join(folder, runtime), program, args, ca: authority.pem });
        proxy = await startProxy(node.url);
      });
      after(async () => {
        proxy.close();
        await node.end("SIGTERM");
      });
      /** Creates several streams at once, and returns the distinct statuses, sorted. */
      const createSome = async (create: (name: string) => Promise<number>) => {
        const names = Array.from({ length: 4 }, () => crypto.randomUUID());
        return [...new Set(await Promise.all(names.map(create)))].sort();
      };

      test("only the proxy may connect without TLS", { timeout }, async () => {
        const get = (localAddress: string) => ask(plain(node.url), { path: "/healthz", localAddress });
        assert.deepEqual([await get(proxyAddress), await get(one)], [200, 400]);
        assert.equal((await getSecurely(`${node.url}/healthz`, { ca: authority.pem })).status, 200);
      });

      test("clients are told apart by the address that the proxy adds", { timeout }, async () => {
        const by = (localAddress: string) => (name: string) => ask(proxy.url, { ...creation(name), localAddress });
        const statuses = await Promise.all([createSome(by(one)), createSome(by(other))]);
        assert.deepEqual(statuses, [
          [200, 429],
          [200, 429],
        ]);
      });

      test("addresses that a client forges are ignored", { timeout }, async () => {
        let number = 0;
        const headers = () => ({ "x-forwarded-for": [`192.0.2.${++number}`, `10.0.0.${number}`] });
        const localAddress = "127.0.0.5";
        const viaProxy = (name: string) => ask(proxy.url, { ...creation(name), localAddress, headers: headers() });
        assert.deepEqual(await createSome(viaProxy), [200, 429]);
        const direct = (name: string) =>
          ask(node.url, { ...creation(name), localAddress: "127.0.0.6", headers: headers(), ca: authority.pem });
        assert.deepEqual(await createSome(direct), [200, 429]);
        const asNode = (name: string) => {
          const passedOn = { "tailrace-forwarded": "n1", "tailrace-forwarded-for": `192.0.2.${++number}` };
          return ask(proxy.url, { ...creation(name), localAddress: "127.0.0.7", headers: passedOn });
        };
        assert.deepEqual(await createSome(asNode), [200, 429]);
      });
    });

  test("callers must still authenticate", { timeout }, async () => {
    const args = [...flags, "--client-ca", authority.ca];
    const node = await startNode({ data: path.join(folder, "strict"), args, ca: authority.pem });
    const proxy = await startProxy(node.url);
    assert.equal(await ask(proxy.url, { ...creation("a"), localAddress: one }), 401);
    assert.equal(await ask(plain(node.url), { ...creation("a"), localAddress: proxyAddress }), 401);
    proxy.close();
    await node.end("SIGTERM");
  });
});

describe("a node without a certificate, behind trusted proxies", () => {
  const options = { timeout, ...needsIsolation(), ...unless(whyNoCuts === undefined, whyNoCuts ?? "") };
  test("serves the proxies and its own machine; other clients get only the health probes", options, async (t) => {
    // The network of the hosts gives this process an address beyond loopback.
    const hosts = await makeHosts();
    t.after(() => hosts.close());
    // A link is listed only once the kernel has noticed its carrier, which may take a second.
    const { address } = await eventually(() => {
      const own = Object.values(os.networkInterfaces()).flatMap((found) => found ?? []);
      return own.find(({ family, internal }) => family === "IPv4" && !internal) ?? assert.fail("no address");
    });
    const start = async (proxies: string) => {
      const args = ["--listen", `${address}:0`, "--insecure-no-authentication", "--trusted-proxies", proxies];
      return await startNode({ data: path.join(folder, `plain-${proxies}`), args });
    };
    const statuses = async ({ url }: NodeProcess) => {
      const paths = ["/healthz", "/readyz", "/v1/streams", "/metrics"];
      return await Promise.all(paths.map((asked) => ask(url, { path: asked, localAddress: address })));
    };
    const direct = await start("192.0.2.1");
    assert.deepEqual(await statuses(direct), [200, 200, 403, 403]);
    const { stderr } = await runCli(direct.url, ["streams", "ls"]);
    assert.match(stderr, /accepts requests only from its --trusted-proxies and its own machine/);
    await direct.end("SIGTERM");
    const trusting = await start(address);
    assert.deepEqual(await statuses(trusting), [200, 200, 200, 200]);
    await trusting.end("SIGTERM");
    const local = await startNode({ data: path.join(folder, "local"), args: ["--trusted-proxies", "192.0.2.1"] });
    assert.equal(await ask(local.url, { path: "/v1/streams", localAddress: "127.0.0.1" }), 200);
    await local.end("SIGTERM");
  });
});

interface Asked {
  readonly path: string;
  readonly method?: string;
  readonly body?: string;
  readonly localAddress: string;
  readonly headers?: http.OutgoingHttpHeaders;
  /** For `https:`. */
  readonly ca?: string;
}

function creation(stream: string): Pick<Asked, "path" | "method" | "body"> {
  return { path: `/v1/streams/${stream}/records`, method: "POST", body: "x" };
}

/** Sends a request on a connection of its own; resolves with the status. */
function ask(url: string, { path: asked, body, ...options }: Asked): Promise<number> {
  const { request } = url.startsWith("https:") ? https : http;
  return new Promise((resolve, reject) => {
    const sent = request(`${url}${asked}`, { ...options, agent: false }, (response) => {
      response.resume();
      resolve(response.statusCode ?? 0);
    });
    sent.on("error", reject).end(body);
  });
}

function plain(url: string): string {
  return url.replace("https:", "http:");
}

interface Proxy {
  readonly url: string;
  close(): void;
}

/** A proxy that calls the node from `proxyAddress`, and adds the address of its client as proxies do. */
async function startProxy(nodeUrl: string): Promise<Proxy> {
  const server = http.createServer((incoming, outgoing) => {
    const { method = "GET", url = "/", socket } = incoming;
    const chain = [incoming.headers["x-forwarded-for"] ?? [], socket.remoteAddress ?? ""].flat().join(", ");
    const headers = { ...incoming.headers, "x-forwarded-for": chain };
    const options = { method, headers, localAddress: proxyAddress, agent: false } as const;
    const upstream = http.request(`${plain(nodeUrl)}${url}`, options, (response) => {
      outgoing.writeHead(response.statusCode ?? 502, response.headers);
      response.pipe(outgoing);
    });
    upstream.on("error", () => outgoing.destroy());
    incoming.pipe(upstream);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  return { url: `http://127.0.0.1:${port}`, close: () => void server.close() };
}
