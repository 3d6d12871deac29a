/**
 * The two ways of docs/guide/fly.md to make an app public, each with one machine. HAProxy stands in for Fly.io's proxy.
 * It connects from 172.16.0.0/12, and does what the documentation says of the handlers in fly.toml.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { once } from "node:events";
import * as fs from "node:fs";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { chromium } from "playwright-core";
import { present } from "../../../src/base/assert.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { ifChromium } from "../../browser/support/pages.ts";
import { getSecurely, TestAuthority } from "../../support/certificates.ts";
import { type FlyFile, flyFile } from "../../support/fly-file.ts";
import { hasHaproxy, startHaproxy } from "../../support/haproxy.ts";
import type { ServerProcess } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";
import { toolPath } from "../../support/tools.ts";
import { bundlePage, createWebApp } from "../../support/web-app.ts";
import { appName, FlyApp } from "../support/fly-app.ts";
import type { FlyMachine } from "../support/fly-machine.ts";
import type { Host } from "../support/host.ts";
import { whyNoCuts } from "../support/hosts.ts";
import { whyNoNameServer } from "../support/name-server.ts";

/** A global in the browser: the exports of `tailrace/client`. */
declare const tailrace: typeof import("../../../src/client/index.ts");

const whyNot = whyNoCuts ?? whyNoNameServer() ?? (hasHaproxy ? undefined : "there is no HAProxy");
const canRun = unless(whyNot === undefined, whyNot ?? "");
const timeout = 240_000;
const publicName = `${appName}.fly.dev`;
const proxySource = "172.19.2.97";
const guide = fs.readFileSync(new URL("../../../docs/guide/fly.md", import.meta.url), "utf8");

interface PublicApp {
  readonly app: FlyApp;
  readonly machine: FlyMachine;
  /** Its address is the app's public one. */
  readonly edge: Host;
  /** The address of the test's own host. */
  readonly visitor: string;
  readonly proxy: ServerProcess;
  /** The authority of the proxy's certificate. It stands for those that browsers trust. */
  readonly publicAuthority: TestAuthority;
  readonly publicCertificate: string;
}

describe("a public app for browsers and gRPC", canRun, () => {
  const code = 'import * as tailrace from "tailrace/client";\nObject.assign(globalThis, { tailrace });\n';
  const site = http.createServer(({ url }, response) => {
    if (url === "/page.js") response.setHeader("content-type", "text/javascript").end(bundlePage(createWebApp(), code));
    else response.setHeader("content-type", "text/html").end('<script type="module" src="/page.js"></script>');
  });
  let origin: string;
  let running: PublicApp;
  let token: string;

  before(async () => {
    await once(site.listen(0, "127.0.0.1"), "listening");
    origin = `http://app.example:${(site.address() as AddressInfo).port}`;
    const [variables = "", service = ""] = [...guide.matchAll(/```toml\n(.*?)```/gs)].map(([, block]) => block);
    running = await startPublicApp((text, { ipv4, ipv6 = "" }) => {
      const own = variables.replace("IPV4", ipv4).replace("IPV6", ipv6).replace("https://app.example", origin);
      return text
        .replace("\n[env]\n", `\n[env]\n${own}`)
        .replace(/^\[\[services\.ports\]\].*?(?=^\[\[services\.http_checks)/ms, service);
    });
    await running.app.run(["streams", "create", "greetings"]);
    const [, create = ""] = /TOKEN=\$\(tailrace (.*)\)/.exec(guide) ?? [];
    token = (await running.app.run(create.split(" "))).split("\n")[0] ?? "";
  });
  after(async () => {
    site.close();
    await running.proxy.end("SIGKILL");
    await running.app.close();
  });

  test("a page that trusts only public authorities appends, and follows the stream", {
    timeout,
    ...ifChromium,
  }, async () => {
    const { edge, machine, publicCertificate } = running;
    const key = new X509Certificate(publicCertificate).publicKey.export({ type: "spki", format: "der" });
    const browser = await chromium.launch({
      executablePath: toolPath("chromium") ?? "chromium",
      chromiumSandbox: false,
      args: [
        `--host-resolver-rules=MAP app.example 127.0.0.1,MAP ${publicName} ${edge.ipv4}`,
        `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`,
        ...["--no-proxy-server", "--disable-quic"],
      ],
    });
    try {
      const page = await browser.newPage();
      await page.goto(origin);
      const followed = await page.evaluate(
        async ([url = "", token]) => {
          const stream = tailrace.connect(url, { token }).stream("greetings", { codec: tailrace.text });
          const { offset } = await stream.append("first");
          const records = stream.read({ from: offset, follow: true });
          const first = await records.next();
          await stream.append("second");
          return [first.value?.value, (await records.next()).value?.value];
        },
        [`https://${publicName}`, token],
      );
      assert.deepEqual(followed, ["first", "second"]);
      await assert.rejects(page.goto(`${machine.url}/healthz`), /ERR_CERT_AUTHORITY_INVALID/);
    } finally {
      await browser.close();
    }
  });

  test("gRPC works at the same address, and acknowledges appends while the call is open", { timeout }, async () => {
    const baseUrl = `https://${running.edge.ipv4}`;
    const sessionManager = new Http2SessionManager(baseUrl, {}, { ca: running.publicAuthority.pem });
    const log = createClient(LogService, createGrpcTransport({ baseUrl, sessionManager }));
    let acknowledged = 0;
    async function* requests() {
      for (let sent = 1; sent <= 3; sent++) {
        yield { stream: "greetings", records: [{}] };
        await running.app.until(() => acknowledged === sent);
      }
    }
    for await (const _ of log.appendStream(requests(), { headers: { authorization: `Bearer ${token}` } })) {
      acknowledged++;
    }
    sessionManager.abort();
    assert.equal(acknowledged, 3);
  });

  test("a visitor needs a token, and is known by its own address, whatever it claims", { timeout }, async () => {
    const { app, edge, machine, publicAuthority, visitor } = running;
    const flags = ["-s", "--noproxy", "*", "--cacert", publicAuthority.ca, "-o", "/dev/null", "-w", "%{http_code}"];
    const forged = ["-H", "x-forwarded-for: 192.0.2.1", `https://${edge.ipv4}/v1/streams`];
    assert.equal(execFileSync("curl", [...flags, ...forged], { encoding: "utf8" }), "401");
    await app.until(() => machine.output.includes(`"address":"${visitor}"`));
    await app.run(["cluster", "status"], /nothing is wrong\n/);
  });
});

describe("a public app for backends with certificates", canRun, () => {
  let running: PublicApp;
  before(async () => {
    running = await startPublicApp((text) => text);
  });
  after(async () => {
    await running.proxy.end("SIGKILL");
    await running.app.close();
  });

  test("a client's certificate and its address reach the node", { timeout }, async () => {
    const { app, edge, machine, visitor } = running;
    const [ca, cert, key] = ["ca.crt", "client-admin.crt", "client-admin.key"].map((name) =>
      fs.readFileSync(path.join(app.certs, name)),
    );
    const [url, servername] = [`https://${edge.ipv4}/v1/streams`, `${appName}.flycast`];
    assert.equal((await getSecurely(url, { ca, cert, key, servername })).status, 200);
    assert.equal((await getSecurely(url, { ca, servername })).status, 401);
    await app.until(() => machine.output.includes(`"address":"${visitor}"`));
  });

  test("only the node's user can read the keys, whatever the platform would do with files", () => {
    const modeOf = (name: string) => fs.statSync(path.join(running.machine.temporaryFolder, name)).mode & 0o777;
    assert.deepEqual(["server.key", "peer.key"].map(modeOf), [0o600, 0o600]);
  });
});

/** @param edit Changes the text of fly.toml. */
async function startPublicApp(edit: (text: string, edge: Host) => string): Promise<PublicApp> {
  const app = await FlyApp.create();
  const edge = await app.hosts.add("edge");
  app.fly = flyFile((text) => edit(text, edge).replace('BOOTSTRAP_EXPECT = "3"', 'BOOTSTRAP_EXPECT = "1"'));
  await app.add(["m1"]);
  const machine = app.machine("m1");
  ip(edge, `addr add ${proxySource}/32 dev eth0`);
  ip(machine.host, `route add ${proxySource}/32 via ${edge.ipv4}`);
  const publicAuthority = await TestAuthority.create(path.join(app.certs, "public"));
  const { cert, key } = await publicAuthority.server("edge", [
    { type: "dns", value: publicName },
    { type: "ip", value: edge.ipv4 },
  ]);
  fs.copyFileSync(key, `${cert}.key`);
  const proxy = await startHaproxy(proxySection(app.fly, { edge, machine: machine.host, cert }), edge.wrapper);
  await app.allPass();
  const visitor = edge.ipv4.replace(/\d+$/, "1");
  return { app, machine, edge, visitor, proxy, publicAuthority, publicCertificate: fs.readFileSync(cert, "utf8") };
}

/** Translates the service of fly.toml for HAProxy. */
function proxySection(fly: FlyFile, { edge, machine, cert }: { edge: Host; machine: Host; cert: string }): string {
  const service = present(fly.tables("services")[0], "fly.toml has a service");
  const port = present(service.tables("ports")[0], "the service has a port");
  const bind = `listen app\n bind ${edge.ipv4}:${port.number("port")}`;
  const server = `server machine ${machine.ipv4}:${service.number("internal_port")} source ${proxySource}`;
  const handlers = String(port.value("handlers") ?? "");
  if (handlers !== "tls,http") return `${bind}\n ${server} ${handlers === "proxy_proto" ? "send-proxy" : ""}`;
  assert.equal(port.value("http_options.compress"), false, "the platform would buffer tails to compress them");
  return [
    `${bind} ssl crt ${cert} alpn ${port.value("tls_options.alpn")}`,
    "mode http",
    // The platform appends the client's address, and then the app's.
    'http-request add-header x-forwarded-for "%[src], %[dst]"',
    `${server} ${port.value("http_options.h2_backend") === true ? "proto h2" : ""}`,
  ].join("\n ");
}

function ip({ wrapper }: Host, command: string): void {
  const [program = "", ...args] = [...wrapper, "ip", ...command.split(" ")];
  execFileSync(program, args);
}
