/** `tailrace certs`: its files, checked by OpenSSL and by real TLS connections. */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { createPrivateKey, X509Certificate } from "node:crypto";
import * as fs from "node:fs";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import * as tls from "node:tls";
import { systemHash } from "../../src/host/hash.ts";
import { systemRandom } from "../../src/host/random.ts";
import { makeId, writeId } from "../../src/log/format/folder-id.ts";
import { runCli } from "../support/cli.ts";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const certs = path.join(folder, "certs");
const hasOpenssl = unless(spawnSync("openssl", ["version"]).status === 0, "OpenSSL is not installed");

/** Runs `tailrace certs ARGS`. */
async function run(...args: string[]): Promise<{ code: number | null; stdout: string; stderr: string }> {
  const { code, stdout, stderr } = await runCli("http://127.0.0.1:1", ["certs", ...args]);
  return { code, stdout: stdout.toString(), stderr };
}

async function runOk(...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await run(...args);
  assert.equal(stderr, "");
  assert.equal(code, 0);
  return stdout;
}

const file = (name: string) => path.join(certs, name);
const read = (name: string) => fs.readFileSync(path.resolve(certs, name), "utf8");
const certificate = (name: string) => new X509Certificate(read(name));
const modeOf = (name: string) => fs.statSync(path.resolve(certs, name)).mode & 0o777;
const openssl = (...args: string[]) => execFileSync("openssl", args, { encoding: "utf8", stdio: "pipe" });

let printed = "";
before(
  async () => {
    printed = await runOk("init", "--out", certs, "--data", path.join(folder, "data"));
    await runOk("issue", "client", "billing", "--authority", certs, "--role", "writer", "--expires", "90d");
    await runOk("issue", "peer", "n2", "--authority", certs, "--host", "10.0.0.2", "--host", "n2.example.com");
  },
  { timeout },
);

describe("init", () => {
  test("makes an authority, a server, a peer and an administrator, with keys that only their owner can read", () => {
    const names = ["ca", "client-admin", "peer-n1", "server"];
    for (const name of names) {
      assert.equal(modeOf(`${name}.key`), 0o600);
      assert.ok(certificate(`${name}.crt`).verify(certificate("ca.crt").publicKey));
    }
    const made = fs.readdirSync(certs).filter((name) => !/billing|n2/.test(name));
    assert.deepEqual(made.sort(), names.flatMap((name) => [`${name}.crt`, `${name}.key`]).sort());
  });

  test("prints the commands that start a node and call it, and the node picks up renewed certificates", {
    timeout: 2 * timeout,
  }, async () => {
    const [, serve = "", call = ""] = printed.replaceAll("\\\n", "").split(/^ {2}tailrace /m);
    const argumentsOf = (command: string) => (command.split("\n")[0] ?? "").trim().split(/ +/);
    const anyPort = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data", path.join(folder, "data")];
    const node = new ServerProcess([...cliCommand, ...argumentsOf(serve), ...anyPort]);
    try {
      const port = await node.until("it listened", () => /https:\/\/127\.0\.0\.1:(\d+)/.exec(node.output())?.[1]);
      assert.match(call, /--server https:\/\/localhost:8400 /);
      const status = [...argumentsOf(call.replace(":8400 ", `:${port} `)), "--json"];
      const answer = await node.until("the administrator was served", async () => {
        const { code, stdout } = await runCli("", status);
        return code === 0 ? JSON.parse(stdout.toString()) : undefined;
      });
      assert.equal(answer.leader, "n1");

      await runOk("renew", file("server.crt"));
      const { serialNumber } = certificate("server.crt");
      await node.until("it had read the renewed certificate", async () => {
        return (await servedSerialNumber(Number(port))) === serialNumber ? true : undefined;
      });
    } finally {
      await node.end("SIGTERM");
    }
  });

  test("doesn't overwrite an existing authority", { timeout }, async () => {
    const before = read("ca.key");
    const { code, stderr } = await run("init", "--out", certs);
    assert.equal(code, 1);
    assert.match(stderr, /^tailrace: \S+ca\.key already exists and was not overwritten\. .*\.\n$/);
    assert.equal(read("ca.key"), before);
  });

  test("takes the node id from an existing data folder", { timeout }, async () => {
    const data = path.join(folder, "earlier");
    fs.mkdirSync(data);
    fs.writeFileSync(path.join(data, "id"), writeId(makeId(systemRandom, "fra7"), systemHash));
    const text = await runOk("init", "--out", path.join(folder, "fra7"), "--data", data);
    assert.match(text, /serve --node-id fra7 --data \S+earlier .* --peer-cert \S+peer-fra7\.crt /s);
    const other = await run("init", "--out", path.join(folder, "fra8"), "--data", data, "--node-id", "fra8");
    assert.match(other.stderr, /earlier belongs to node fra7\. Start fra8 with a different --data folder\.\n$/);
    assert.equal(other.code, 0);
  });

  test("prints consistent commands for a different loopback address", { timeout }, async () => {
    const hosts = ["--host", "127.0.0.41", "--host", "localhost"];
    const text = await runOk("init", "--out", path.join(folder, "loopback"), "--node-id", "a", ...hosts);
    assert.match(text, /--listen 127\.0\.0\.41:8400 .* --peer-listen 127\.0\.0\.41:8401 /s);
    assert.match(text, /--server https:\/\/127\.0\.0\.41:8400 /);
  });

  test("takes names and addresses", { timeout }, async () => {
    const out = path.join(folder, "hosts");
    const hosts = ["--host", "log.example.com", "--host", "fd00::1", "--host", "10.0.0.1"];
    const text = await runOk("init", "--out", out, "--node-id", "fra1", ...hosts);
    assert.match(text, /--node-id fra1 --listen 0\.0\.0\.0:8400 /);
    assert.match(text, /--server https:\/\/log\.example\.com:8400 /);
    for (const name of ["server.crt", "peer-fra1.crt"]) {
      const made = certificate(path.join(out, name));
      assert.equal(made.checkHost("log.example.com"), "log.example.com");
      assert.equal(made.checkIP("fd00::1"), "fd00::1");
      assert.equal(made.checkIP("10.0.0.1"), "10.0.0.1");
      assert.equal(made.checkHost("localhost"), undefined);
    }
  });
});

describe("OpenSSL", hasOpenssl, () => {
  const kinds = [
    { name: "server.crt", server: true, client: false, names: ["DNS:localhost", "IP Address:127.0.0.1"] },
    { name: "peer-n1.crt", server: true, client: true, names: ["DNS:localhost", "URI:tailrace://node/n1"] },
    { name: "peer-n2.crt", server: true, client: true, names: ["IP Address:10.0.0.2", "URI:tailrace://node/n2"] },
    { name: "client-admin.crt", server: false, client: true, names: ["URI:tailrace://role/admin"] },
    { name: "client-billing.crt", server: false, client: true, names: ["URI:tailrace://role/writer"] },
  ];
  for (const { name, server, client, names } of kinds) {
    test(`accepts ${name} only for its own purposes`, () => {
      const accepts = (purpose: string) => {
        const args = ["verify", "-x509_strict", "-purpose", purpose, "-CAfile", file("ca.crt"), file(name)];
        return spawnSync("openssl", args).status === 0;
      };
      assert.deepEqual({ server: accepts("sslserver"), client: accepts("sslclient") }, { server, client });
      const text = openssl("x509", "-in", file(name), "-noout", "-text");
      for (const part of [...names, "ecdsa-with-SHA256", "prime256v1", "CA:FALSE", "Authority Key Identifier"]) {
        assert.ok(text.includes(part), `${part} is missing in ${text}`);
      }
      // Leading zero bytes of the 16 random ones are left out.
      assert.match(text, /Serial Number:\n\s+(?:[0-9a-f]{2}:){12,15}[0-9a-f]{2}\n/);
    });
  }

  test("reads the authority, valid from an hour ago for ten years", () => {
    const text = openssl("x509", "-in", file("ca.crt"), "-noout", "-text");
    assert.match(text, /Basic Constraints: critical\n\s+CA:TRUE, pathlen:0/);
    assert.match(text, /Key Usage: critical\n\s+Certificate Sign, CRL Sign/);
    const { validFrom, validTo } = certificate("ca.crt");
    assert.equal(Date.parse(validTo) - Date.parse(validFrom), 3650 * 86_400_000 + 3_600_000);
  });
});

describe("TLS", () => {
  const pair = (name: string) => ({ cert: read(`${name}.crt`), key: read(`${name}.key`) });

  test("a server and a client authenticate each other", { timeout }, async () => {
    const seen = await connect(
      { ...pair("server"), ca: read("ca.crt") },
      { ...pair("client-admin"), ca: read("ca.crt") },
    );
    assert.deepEqual(seen, { client: "admin URI:tailrace://role/admin", server: "n1" });
  });

  test("peers authenticate each other in both directions", { timeout }, async () => {
    const [one, other] = ["peer-n1", "peer-n2"].map((name) => ({ ...pair(name), ca: read("ca.crt") }));
    assert.ok(one && other);
    const seen = await connect(one, other);
    assert.match(seen.client, /^n2 .*URI:tailrace:\/\/node\/n2$/);
    assert.equal(seen.server, "n1");
    // The certificate of n2 has a different host name.
    const back = await connect(other, { ...one, servername: "n2.example.com" });
    assert.match(back.client, /^n1 .*URI:tailrace:\/\/node\/n1$/);
    assert.equal(back.server, "n2");
  });

  test("moving to another authority: both are trusted, then certificates are renewed by the new one", {
    timeout,
  }, async () => {
    const out = path.join(folder, "next");
    await runOk("init", "--out", out);
    const moved = path.join(folder, "moved");
    fs.mkdirSync(moved);
    for (const name of ["server.crt", "server.key"]) fs.copyFileSync(file(name), path.join(moved, name));
    const both = read("ca.crt") + read(path.join(out, "ca.crt"));
    const client = { ...pair("client-admin"), ca: both };
    const seen = () => connect({ ...pair(path.join(moved, "server")), ca: both }, client);
    assert.equal((await seen()).server, "n1");
    await runOk("renew", path.join(moved, "server.crt"), "--authority", out);
    const renewed = certificate(path.join(moved, "server.crt"));
    assert.ok(renewed.verify(certificate(path.join(out, "ca.crt")).publicKey));
    assert.equal((await seen()).server, "n1");
  });
});

describe("issue", () => {
  test("limits the lifetime", () => {
    const { validFrom, validTo } = certificate("client-billing.crt");
    assert.equal(Date.parse(validTo) - Date.parse(validFrom), 90 * 86_400_000 + 3_600_000);
    assert.equal(modeOf("client-billing.key"), 0o600);
  });

  test("prints the expiry time of a certificate that lasts less than a day", { timeout }, async () => {
    const made = await runOk("issue", "client", "brief", "--authority", certs, "--expires", "90m");
    const [, until = ""] = /valid until (\S+)/.exec(made) ?? [];
    assert.ok(Math.abs(Date.parse(until) - Date.now() - 90 * 60_000) < 60_000, made);
    assert.match(await runOk("show", file("client-brief.crt")), new RegExp(`${until} \\(8\\d min left\\)`));
  });

  test("doesn't issue or renew a certificate that would already be expired", { timeout }, async () => {
    const before = read("server.crt");
    for (const args of [
      ["issue", "client", "late", "--authority", certs],
      ["renew", file("server.crt")],
    ]) {
      const { code, stderr } = await run(...args, "--expires", "0s");
      assert.equal(code, 2);
      assert.match(stderr, /Give a lifetime from 1s to 36500d/);
    }
    assert.equal(fs.existsSync(file("client-late.crt")), false);
    assert.equal(read("server.crt"), before);
  });

  test("makes one certificate for all nodes", { timeout }, async () => {
    await runOk("issue", "peer", "*", "--authority", certs, "--host", "*.example.com");
    assert.match(certificate("peer.crt").subjectAltName ?? "", /URI:tailrace:\/\/node\/\*/);
    assert.match(await runOk("show", file("peer.crt")), /^role +peer \(any node\)$/m);
  });

  test("uses the authority in the --out folder, or else the one in ./certs", { timeout }, async () => {
    const [own, plain] = [path.join(folder, "own"), path.join(folder, "plain")];
    await runOk("init", "--out", own);
    const [command = "", ...args] = cliCommand;
    const issue = (...more: string[]) => {
      // In this working directory, ./certs holds a different authority.
      execFileSync(command, [...args, "certs", "issue", "peer", "n3", ...more], { cwd: folder });
    };
    const issuer = (out: string) => certificate(path.join(out, "peer-n3.crt")).issuer;
    issue("--out", own);
    assert.equal(issuer(own), certificate(path.join(own, "ca.crt")).subject);
    issue("--out", plain);
    assert.equal(issuer(plain), certificate("ca.crt").subject);
    fs.rmSync(path.join(own, "peer-n3.key"));
    fs.rmSync(path.join(own, "peer-n3.crt"));
    issue("--out", own, "--authority", "certs");
    assert.equal(issuer(own), certificate("ca.crt").subject);
  });

  const wrong = [
    { args: ["client", "*"], code: 2, why: /only a peer certificate/ },
    { args: ["client", "billing"], code: 1, why: /client-billing\.key already exists.*certs renew/ },
    { args: ["client", "x", "--host", "localhost"], code: 2, why: /--host/ },
    { args: ["server", "x", "--role", "admin"], code: 2, why: /--role/ },
    { args: ["peer", "a@b", "--host", "localhost"], code: 2, why: /node/ },
    { args: ["client", "../x"], code: 2, why: /characters/ },
    { args: ["server", "x", "--host", "localhost:8400"], code: 2, why: /without port/ },
  ];
  for (const { args, code, why } of wrong) {
    test(`rejects ${args.join(" ")}`, { timeout }, async () => {
      const result = await run("issue", ...args, "--authority", certs);
      assert.equal(result.code, code);
      assert.match(result.stderr, why);
    });
  }

  test("names the folder in which the authority is missing", { timeout }, async () => {
    const { code, stderr } = await run("issue", "client", "x", "--authority", path.join(folder, "none"));
    assert.equal(code, 1);
    assert.match(stderr, /^tailrace: cannot read \S+none\/ca\.crt: .*--authority.*\.\n$/);
  });
});

describe("renew", () => {
  test("keeps names, roles and usages, with a new key", { timeout }, async () => {
    const names = ["server", "peer-n1", "client-billing"];
    const before = names.map((name) => certificate(`${name}.crt`));
    await runOk("renew", ...names.map((name) => file(`${name}.crt`)));
    for (const [at, name] of names.entries()) {
      const [old, renewed] = [before[at], certificate(`${name}.crt`)];
      assert.ok(old);
      const kept = ({ subject, subjectAltName, issuer, keyUsage }: X509Certificate) => [
        subject,
        subjectAltName,
        issuer,
        keyUsage,
      ];
      assert.deepEqual(kept(renewed), kept(old));
      assert.notEqual(renewed.serialNumber, old.serialNumber);
      assert.notDeepEqual(renewed.publicKey.export({ format: "jwk" }), old.publicKey.export({ format: "jwk" }));
      assert.equal(modeOf(`${name}.key`), 0o600);
      assert.ok(keyFits(name));
    }
    assert.deepEqual(
      fs.readdirSync(certs).filter((name) => name.endsWith(".tmp")),
      [],
    );
  });

  test("a concurrent reader never sees a partial file", { timeout }, async () => {
    let isRunning = true;
    const renewing = runOk("renew", file("server.crt")).finally(() => {
      isRunning = false;
    });
    while (isRunning) {
      assert.match(read("server.crt"), /^-----BEGIN CERTIFICATE-----\n[^-]+-----END CERTIFICATE-----\n$/);
      assert.match(read("server.key"), /^-----BEGIN PRIVATE KEY-----\n[^-]+-----END PRIVATE KEY-----\n$/);
      await new Promise(setImmediate);
    }
    await renewing;
    assert.ok(keyFits("server"));
  });

  test("keeps symbolic links", { timeout }, async () => {
    const links = path.join(folder, "links");
    fs.mkdirSync(links);
    for (const name of ["server.crt", "server.key"]) fs.symlinkSync(file(name), path.join(links, name));
    const { serialNumber } = certificate("server.crt");
    await runOk("renew", path.join(links, "server.crt"), "--authority", certs);
    assert.ok(fs.lstatSync(path.join(links, "server.crt")).isSymbolicLink());
    assert.notEqual(certificate("server.crt").serialNumber, serialNumber);
  });

  test("restricts a key that others could read, and says so", { timeout }, async () => {
    fs.chmodSync(file("server.key"), 0o640);
    const { code, stderr } = await run("renew", file("server.crt"));
    assert.equal(code, 0);
    assert.match(stderr, /^tailrace: \S+server\.key was accessible to other users\. .*\.\n$/);
    assert.equal(modeOf("server.key"), 0o600);
  });

  test("changes nothing if one of the files can't be renewed", { timeout }, async () => {
    const before = read("server.crt");
    const { code, stderr } = await run("renew", file("server.crt"), file("none.crt"));
    assert.equal(code, 1);
    assert.match(stderr, /^tailrace: cannot read \S+none\.crt: /);
    assert.equal(read("server.crt"), before);
  });

  test("leaves the authority as it is", { timeout }, async () => {
    const before = read("ca.crt");
    const { code, stderr } = await run("renew", file("ca.crt"));
    assert.equal(code, 1);
    assert.match(stderr, /is an authority and was not renewed/);
    assert.equal(read("ca.crt"), before);
  });
});

describe("show", () => {
  test("prints a table", { timeout }, async () => {
    const text = await runOk("show", file("peer-n2.crt"));
    const { serialNumber } = certificate("peer-n2.crt");
    const lines = text.replace(/\d{4}-\S+Z/, "TIME").replace(/authority [0-9a-f]{8}/, "authority ID");
    assert.equal(
      lines,
      [
        `file           ${file("peer-n2.crt")}`,
        "subject        CN=n2",
        "names          n2.example.com",
        "addresses      10.0.0.2",
        "other names    tailrace://node/n2",
        "role           peer n2",
        "issuer         CN=tailrace authority ID",
        `serial number  ${serialNumber.toLowerCase()}`,
        "expires        TIME (364 days left)",
        "",
      ].join("\n"),
    );
  });

  test("reads chains, CRLF, byte-order marks, UTF-16 and DER", { timeout }, async () => {
    const chain = read("server.crt") + read("ca.crt");
    const forms = {
      "crlf.pem": Buffer.from(chain.replaceAll("\n", "\r\n")),
      "bom.pem": Buffer.from(`\ufeff${chain}`),
      "utf16.pem": Buffer.from(`\ufeff${chain}`, "utf16le"),
      "text.pem": Buffer.from(`Certificate:\n    Data: ...\n${chain}`),
      "server.der": certificate("server.crt").raw,
    };
    const files = Object.entries(forms).map(([name, bytes]) => {
      fs.writeFileSync(path.join(folder, name), bytes);
      return path.join(folder, name);
    });
    const shown = (await runOk("show", "--json", ...files)).trimEnd().split("\n");
    const roles = shown
      .map((line) => JSON.parse(line))
      .map(({ file, isServer, isAuthority }) => {
        return `${path.basename(file)} ${isServer ? "server" : ""}${isAuthority ? "authority" : ""}`;
      });
    const texts = ["crlf.pem", "bom.pem", "utf16.pem", "text.pem"];
    assert.deepEqual(roles, [...texts.flatMap((name) => [`${name} server`, `${name} authority`]), "server.der server"]);
  });

  test("shows certificates of other tools", { ...hasOpenssl, timeout }, async () => {
    const [crt, key] = [path.join(folder, "other.crt"), path.join(folder, "other.key")];
    const subject = ["-subj", "/C=DE/O=Müller, Söhne/CN=old", "-utf8", "-addext", "subjectAltName=email:a@b.example"];
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "40000", "-keyout", key, "-out", crt, ...subject);
    const { subject: name, otherNames, daysLeft } = JSON.parse(await runOk("show", "--json", crt));
    assert.deepEqual(
      { name, otherNames, daysLeft },
      { name: "C=DE, O=Müller\\, Söhne, CN=old", otherNames: ["a@b.example"], daysLeft: 39_999 },
    );
  });

  test("continues after a file without certificates, and fails", { timeout }, async () => {
    const cut = path.join(folder, "cut.crt");
    fs.writeFileSync(cut, read("server.crt").slice(0, 200));
    const { code, stdout, stderr } = await run(
      "show",
      cut,
      path.join(folder, "none"),
      file("server.key"),
      file("ca.crt"),
    );
    assert.equal(code, 1);
    assert.match(stderr, /^tailrace: \S+cut\.crt has a corrupt certificate\. .*\ntailrace: cannot read \S+none: .*\n$/);
    assert.match(stdout, /^role {11}authority$/m);
  });
});

function keyFits(name: string): boolean {
  return certificate(`${name}.crt`).checkPrivateKey(createPrivateKey(read(`${name}.key`)));
}

/** The serial number of the certificate that a node shows to the administrator. */
function servedSerialNumber(port: number): Promise<string> {
  const keys = { cert: read("client-admin.crt"), key: read("client-admin.key"), ca: read("ca.crt") };
  return new Promise((resolve, reject) => {
    const socket = tls.connect({ ...keys, host: "127.0.0.1", port, servername: "localhost" });
    socket.once("error", reject);
    socket.once("secureConnect", () => {
      resolve(socket.getPeerCertificate().serialNumber);
      socket.destroy();
    });
  });
}

/** Connects over TLS. Both sides check the other one's certificate; returns what each side saw. */
async function connect(serverKeys: tls.TlsOptions, clientKeys: tls.ConnectionOptions) {
  const server = tls.createServer({ ...serverKeys, requestCert: true, rejectUnauthorized: true });
  const client = new Promise<string>((resolve, reject) => {
    server.once("tlsClientError", reject);
    server.once("secureConnection", (socket) => {
      const { subject, subjectaltname } = socket.getPeerCertificate();
      resolve(`${subject.CN} ${subjectaltname}`);
      socket.end();
    });
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  const socket = tls.connect({ servername: "localhost", ...clientKeys, host: "127.0.0.1", port });
  try {
    const seen = await new Promise<string>((resolve, reject) => {
      socket.once("error", reject);
      socket.once("secureConnect", () => resolve(String(socket.getPeerCertificate().subject.CN)));
    });
    return { client: await client, server: seen };
  } finally {
    socket.destroy();
    server.close();
  }
}
