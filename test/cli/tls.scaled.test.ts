/** The command line with TLS: it connects on each runtime, and explains failed connections. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import * as tls from "node:tls";
import type { PemPair } from "../../src/certs/authority.ts";
import { type CertificateFiles, TestAuthority } from "../support/certificates.ts";
import { runCli, startCli } from "../support/cli.ts";
import { variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const client = { kind: "client", name: "a", roles: ["admin"] } as const;
const folder = temporaryFolder();
const servers: net.Server[] = [];
let authority: TestAuthority;
let other: TestAuthority;
let intermediate: TestAuthority;
let secured: NodeProcess;
let plain: NodeProcess;
/** URLs of servers with certificates that must be rejected. */
const rejected = { expired: "", elsewhere: "", future: "", misused: "" };
/** URLs of other servers with TLS. */
const proxies = { strict: "", http1: "" };

before(
  async () => {
    compileForNode();
    authority = await TestAuthority.create(path.join(folder, "certs"));
    other = await TestAuthority.create(path.join(folder, "other"));
    const made = await TestAuthority.createIntermediate(path.join(folder, "intermediate"));
    intermediate = made.authority;
    const clientCa = path.join(folder, "clients.crt");
    fs.writeFileSync(clientCa, authority.pem + made.root);
    const { cert, key } = await authority.server();
    const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", clientCa];
    secured = await startNode({ data: path.join(folder, "secured"), args, ca: authority.pem });
    plain = await startNode({ data: path.join(folder, "plain") });
    const here = [{ type: "ip", value: "127.0.0.1" }] as const;
    const elsewhere = [{ type: "dns", value: "log.example.com" }] as const;
    rejected.expired = await listen(await authority.make({ kind: "server", name: "a", hosts: here }, "expired"));
    rejected.elsewhere = await listen(await authority.make({ kind: "server", name: "a", hosts: elsewhere }));
    rejected.future = await listen(await authority.make({ kind: "server", name: "a", hosts: here }, "future"));
    rejected.misused = await listen(await authority.make({ kind: "client", name: "a", roles: [] }));
    const good = await authority.make({ kind: "server", name: "a", hosts: here });
    proxies.strict = await listen(good, { requestCert: true, rejectUnauthorized: true, ca: authority.pem });
    proxies.http1 = await listen(good, { ALPNProtocols: ["http/1.1"] });
  },
  { timeout },
);
after(async () => {
  for (const server of servers) server.close();
  await Promise.all([secured.end("SIGTERM"), plain.end("SIGTERM")]);
  removeCompiled();
});

async function administrator(): Promise<CertificateFiles> {
  return authority.write("admin", await authority.make(client));
}

const flagsOf = ({ cert, key }: CertificateFiles) => ["--cert", cert, "--key", key];

/** Starts a TLS server that presents the certificate and never responds. */
async function listen({ certificate: cert, key }: PemPair, options: tls.TlsOptions = {}): Promise<string> {
  const all = { cert, key, ALPNProtocols: ["h2"], ...options };
  const server = tls.createServer(all, (socket) => socket.on("error", () => {}));
  server.on("tlsClientError", () => {});
  return await urlOf(server);
}

async function urlOf(server: net.Server): Promise<string> {
  servers.push(server);
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  assert.ok(typeof address === "object" && address);
  return `https://127.0.0.1:${address.port}`;
}

for (const { runtime, program } of variantsOf(runtimePrograms))
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    const run = (url: string, { ca }: TestAuthority, flags: readonly string[] = []) =>
      runCli(url, ["streams", "ls", "--ca", ca, ...flags], undefined, program);

    test("calls a node with TLS", { timeout }, async () => {
      const { code, stderr } = await run(secured.url, authority, flagsOf(await administrator()));
      assert.deepEqual(
        { code, stderr },
        { code: 0, stderr: "tailrace: found no stream that you have permission to read\n" },
      );
    });

    test("presents the intermediate certificates in its file", { timeout }, async () => {
      const { certificate, key } = await intermediate.make(client);
      const chain = intermediate.write("chain", { certificate: certificate + intermediate.pem, key });
      assert.equal((await run(secured.url, authority, flagsOf(chain))).code, 0);
    });

    for (const when of ["during", "after"])
      test(`blames no certificate for a node that is lost ${when} the handshake`, { timeout }, async () => {
        const { cert, key } = await authority.server(`lost-${when}`);
        const hangUp = (socket: net.Socket) => socket.on("error", () => {}).once("data", () => socket.destroy());
        const keys = { cert: fs.readFileSync(cert), key: fs.readFileSync(key), ALPNProtocols: ["h2"] };
        const server = when === "during" ? net.createServer(hangUp) : tls.createServer(keys, hangUp);
        const { code, stderr } = await run(await urlOf(server), authority, flagsOf(await administrator()));
        assert.doesNotMatch(stderr, /certificate|does not speak/);
        assert.match(
          stderr,
          when === "during" ? /Check the address in --server, the node/ : /The node may have stopped/,
        );
        assert.equal(code, 3);
      });

    const cases = {
      "an expired certificate": {
        ask: () => run(rejected.expired, authority),
        // Deno doesn't report the reason.
        says:
          runtime === "deno"
            ? /has a certificate that is not trusted here/
            : /has a certificate that has expired \(\w+\)\. Renew the certificate on the node/,
      },
      "a certificate for another host": {
        ask: () => run(rejected.elsewhere, authority),
        says: /has a certificate for other host names and addresses \(\w+\)\. In --server, use a host that/,
      },
      "a certificate of another authority": {
        ask: () => run(secured.url, other),
        says: /has a certificate that is not trusted here \(\w+\)\. Check that \S+ca\.crt \(--ca\) contains the node's CA certificate/,
      },
      "a node without TLS": {
        ask: () => run(plain.url.replace("http:", "https:"), authority),
        says: /does not speak TLS \(\w+\)\. Use http:\/\/ in --server/,
      },
      "a server that wants a certificate": {
        ask: () => run(proxies.strict, authority),
        // The server's alert is lost if its reset arrives before the client's first write.
        says: /(only clients with a certificate \(\w+\)\. Give your certificate with|If a proxy terminates TLS.*) --cert and --key/,
      },
      "a node that requires TLS": {
        ask: () => run(secured.url.replace("https:", "http:"), authority),
        says: /accepts only connections with TLS\. Use https:\/\/ in --server/,
      },
    };
    for (const [name, { ask, says }] of Object.entries(cases))
      test(`says what is wrong with ${name}`, { timeout }, async () => {
        const { code, stderr } = await ask();
        assert.match(stderr, says);
        assert.equal(code, 3);
      });
  });

interface CertificateCase {
  /** The secured node by default. */
  readonly url?: () => string;
  /** The client's certificate and key. */
  readonly files?: () => Promise<CertificateFiles>;
  readonly code: number;
  readonly says: RegExp;
}

const certificateCases: Readonly<Record<string, CertificateCase>> = {
  "a server's certificate that is not valid yet": {
    url: () => rejected.future,
    code: 3,
    says: /has a certificate that is not valid yet \(\w+\)\. Check the clocks/,
  },
  "a server with a client's certificate": {
    url: () => rejected.misused,
    code: 3,
    says: /has a certificate that is not for servers \(\w+\)\. Start the node with a server certificate/,
  },
  "a proxy without HTTP/2": {
    url: () => proxies.http1,
    code: 3,
    says: /speaks TLS, but not HTTP\/2 \(\w+\)\. In nginx, add "http2" to the listen line/,
  },
  "a certificate that another server rejects without a reason": {
    url: () => proxies.strict,
    files: async () => other.write("other", await other.make(client)),
    code: 3,
    says: /ended the connection after the TLS handshake\. .* If a proxy terminates TLS, .* --cert and --key/,
  },
  "no certificate": {
    code: 1,
    says: /the caller is not authenticated\. Connect with a client certificate \(tailrace --cert and --key\), or send a token/,
  },
  "an expired certificate": {
    files: async () => authority.write("old", await authority.make(client, "expired")),
    code: 1,
    says: /the client's certificate has expired\. Renew it, .* This command presented \S+old\.crt/,
  },
  "a certificate that is not valid yet": {
    files: async () => authority.write("new", await authority.make(client, "future")),
    code: 1,
    says: /certificate is not valid yet\. Check the clocks of both machines\. This command presented \S+new\.crt/,
  },
  "a certificate of another authority": {
    files: async () => other.write("other", await other.make(client)),
    code: 1,
    says: /certificate is not trusted \(\w+\)\. Append any .* or use one signed by an authority in this node's --client-ca.* presented \S+other\.crt/,
  },
  "a certificate without its intermediate one": {
    files: async () => intermediate.write("leaf", await intermediate.make(client)),
    code: 1,
    says: /certificate is not trusted \(\w+\)\. Append any intermediate certificates to its file, .*leaf\.crt/,
  },
  "a certificate for servers": {
    files: () => authority.server("misused"),
    code: 1,
    says: /The certificate in \S+misused\.crt is not for a client: .* "tailrace certs issue client"/,
  },
};
for (const [name, { url, files, code, says }] of Object.entries(certificateCases))
  test(`says what to do about ${name}`, { timeout }, async () => {
    const flags = files === undefined ? [] : flagsOf(await files());
    const result = await runCli(url?.() ?? secured.url, ["streams", "ls", "--ca", authority.ca, ...flags]);
    assert.match(result.stderr, says);
    assert.equal(result.code, code);
  });

test("read --follow ends when the node begins to require TLS", { timeout }, async () => {
  const data = path.join(folder, "moved");
  const before = await startNode({ data });
  assert.equal((await runCli(before.url, ["append", "a"], Buffer.from("first\n"))).code, 0);
  const reader = startCli(before.url, ["read", "a", "--follow"]);
  await until(() => reader.stdoutBytes() > 0);
  await before.end("SIGTERM");
  const { cert, key } = await authority.server();
  const args = ["--listen", new URL(before.url).host, "--tls-cert", cert, "--tls-key", key];
  const now = await startNode({ data, args, ca: authority.pem });
  const { code, stderr } = await reader.ended;
  assert.match(stderr, /accepts only connections with TLS\. Use https:\/\/ in --server/);
  assert.equal(code, 3);
  await now.end("SIGTERM");
});

describe("serve", () => {
  const cases = {
    "--tls-cert a": /--tls-cert and --tls-key belong together: give both\./,
    "--tls-key a": /--tls-cert and --tls-key belong together: give both\./,
    "--client-ca a": /--client-ca is only for a node with TLS: add --tls-cert and --tls-key\./,
    "--tls-mode optional": /--tls-mode optional is only for a node with certificates: add --tls-cert/,
    "--peer-cert a --peer-key a": /--peer-cert, --peer-key and --peer-ca belong together: give all of them\./,
    "--peer-cert a --peer-key a --peer-ca a": /add --peer-listen/,
  };
  for (const [flags, says] of Object.entries(cases))
    test(`with ${flags} alone names what is missing`, { timeout }, async () => {
      const data = path.join(folder, "unused");
      const { code, stderr } = await runCli("", [
        "serve",
        "--data",
        data,
        "--listen",
        "127.0.0.1:0",
        ...flags.split(" "),
      ]);
      assert.match(stderr, says);
      assert.equal(code, 2);
    });
});
