import assert from "node:assert/strict";
import { createPrivateKey, generateKeyPairSync, type KeyObject, X509Certificate } from "node:crypto";
import { once } from "node:events";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import * as tls from "node:tls";
import {
  type CertificateFiles,
  type CertificateState,
  makeIntermediate,
  makeSelfSigned,
  TestAuthority,
} from "../../test/support/certificates.ts";
import { temporaryFolder } from "../../test/support/data-folder.ts";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { until } from "../../test/support/until.ts";
import { createAuthority, type PemPair } from "../certs/authority.ts";
import { type CertificateUse, readAuthorities, readKeys, TlsFileError, TlsFiles, type TlsKeys } from "./tls-files.ts";

const folder = temporaryFolder();
let authority: TestAuthority;
let server: CertificateFiles;
let client: CertificateFiles;
let intermediate = "";
let certPem = "";
let keyPem = "";
before(async () => {
  authority = await TestAuthority.create(path.join(folder, "certs"));
  server = await authority.server();
  client = await authority.client("a");
  intermediate = await makeIntermediate();
  certPem = fs.readFileSync(server.cert, "utf8");
  keyPem = fs.readFileSync(server.key, "utf8");
});

/** Writes a file into the test's folder, and returns its path. */
function file(name: string, content: string | Uint8Array): string {
  const written = path.join(folder, name);
  fs.writeFileSync(written, content);
  return written;
}

const utf16 = (text: string) => Buffer.from(`\ufeff${text}`, "utf16le");
const inPem = (key: string, options: { cipher?: string; passphrase?: string; type: "pkcs8" | "sec1" }) =>
  createPrivateKey(key)
    .export({ format: "pem", ...options })
    .toString();
const pkcs8 = (key: KeyObject) => key.export({ format: "pem", type: "pkcs8" });
const derOf = (pem: string) => new X509Certificate(pem).raw;

/** Checks that a client and a server can use the keys. */
async function tlsTakes(keys: TlsKeys): Promise<void> {
  const server = tls.createServer(keys, (socket) => socket.end("served"));
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  assert.ok(typeof address === "object" && address);
  const socket = tls.connect({ port: address.port, host: "127.0.0.1", ca: authority.pem });
  const [answer] = await once(socket, "data");
  assert.equal(String(answer), "served");
  socket.destroy();
  server.close();
}

describe("reads common kinds of files", () => {
  const forms: { name: string; write: (pem: string) => string | Uint8Array }[] = [
    { name: "a byte-order mark", write: (pem) => `\ufeff${pem}` },
    { name: "CRLF", write: (pem) => pem.replaceAll("\n", "\r\n") },
    { name: "UTF-16, as PowerShell writes it", write: utf16 },
    { name: "text around it", write: (pem) => `Bag Attributes\n    friendlyName: log\n${pem}\nthe end` },
  ];
  for (const { name, write } of forms)
    test(name, async () => {
      const cert = file("form.crt", write(certPem));
      const key = file("form.key", write(keyPem));
      const keys = await readKeys({ cert, key, ca: file("form.ca", write(authority.pem)) });
      assert.equal(new X509Certificate(keys.cert).serialNumber, new X509Certificate(certPem).serialNumber);
      await tlsTakes(keys);
    });

  test("a key in the legacy format, preceded by its parameters", async () => {
    const parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    const key = file("sec1.key", parameters + inPem(keyPem, { type: "sec1" }));
    await tlsTakes(await readKeys({ cert: server.cert, key }));
  });

  test("certificate and key in one file", async () => {
    const both = file("both.pem", certPem + keyPem);
    await tlsTakes(await readKeys({ cert: both, key: both }));
  });

  test("a chain with intermediate certificates", async () => {
    const cert = file("chain.crt", certPem + authority.pem);
    const keys = await readKeys({ cert, key: server.key });
    assert.equal(keys.cert, certPem + authority.pem);
    await tlsTakes(keys);
  });

  test("an intermediate authority without its root", async () => {
    assert.equal(await readAuthorities(file("intermediate.crt", intermediate)), intermediate);
  });

  test("a self-signed certificate without extended key usage", async () => {
    const own = await makeSelfSigned();
    const [cert, key] = [file("self.crt", own.certificate), file("self.key", own.key)];
    assert.equal((await readKeys({ cert, key, ca: cert }, "peer")).ca, own.certificate);
  });

  test("several authorities", async () => {
    const other = await TestAuthority.create(path.join(folder, "other"));
    const both = authority.pem + other.pem;
    assert.equal(await readAuthorities(file("authorities.crt", both)), both);
  });
});

describe("says which file it can't use, and what to do", () => {
  interface Case {
    readonly name: string;
    readonly use?: CertificateUse;
    readonly files: () => Partial<CertificateFiles & { ca: string }>;
    readonly says: RegExp;
  }
  const cases: readonly Case[] = [
    {
      name: "a client certificate used by a server",
      files: () => client,
      says: /^The certificate in .+client-a\.crt is not for a server: .* \| .* certs issue server"/,
    },
    {
      name: "a server certificate used by a client",
      use: "client",
      files: () => server,
      says: /^The certificate in .+server\.crt is not for a client: .* \| .* certs issue client"/,
    },
    {
      name: "a server certificate used as a peer certificate",
      use: "peer",
      files: () => server,
      says: /^The certificate in .+server\.crt is not for a client: .* \| .* certs issue peer"/,
    },
    {
      name: "a server certificate used as an authority",
      files: () => ({ ca: server.cert }),
      says: /^.+server\.crt has a leaf certificate, but no certificate of an authority \| .*ca\.crt/,
    },
    {
      name: "the key of another certificate",
      files: () => ({
        key: file("another.key", pkcs8(generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey)),
      }),
      says: /^The key in .+another\.key does not belong to the certificate in .+server\.crt \| .*matching pair/,
    },
    {
      name: "a key of another kind",
      files: () => ({ key: file("rsa.key", pkcs8(generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey)) }),
      says: /^The key in .+rsa\.key does not belong to the certificate in .+server\.crt \| .*matching pair/,
    },
    {
      name: "an intermediate certificate before that of the server",
      files: () => ({ cert: file("reversed.crt", authority.pem + certPem) }),
      says: /^The key in .+server\.key does not belong to the certificate in .+reversed\.crt \| .*must be the first$/,
    },
    {
      name: "an encrypted key",
      files: () => ({
        key: file("locked.key", inPem(keyPem, { type: "pkcs8", cipher: "aes-256-cbc", passphrase: "a" })),
      }),
      says: /^The key in .+locked\.key is encrypted \| .*openssl pkey/,
    },
    {
      name: "an encrypted key of the older form",
      files: () => ({ key: file("old.key", inPem(keyPem, { type: "sec1", cipher: "aes-256-cbc", passphrase: "a" })) }),
      says: /^The key in .+old\.key is encrypted \| .*openssl pkey/,
    },
    {
      name: "a certificate in DER",
      files: () => ({ cert: file("der.crt", derOf(certPem)) }),
      says: /^.+der\.crt has no certificate in PEM format \| .*openssl x509 -inform der/,
    },
    {
      name: "a key in DER",
      files: () => ({ key: file("der.key", createPrivateKey(keyPem).export({ format: "der", type: "pkcs8" })) }),
      says: /^.+der\.key has no private key in PEM format \| .*private key/,
    },
    {
      name: "an empty certificate",
      files: () => ({ cert: file("empty.crt", "") }),
      says: /^.+empty\.crt is empty \| /,
    },
    { name: "an empty key", files: () => ({ key: file("empty.key", "") }), says: /^.+empty\.key is empty \| / },
    { name: "empty authorities", files: () => ({ ca: file("empty.ca", "\n") }), says: /^.+empty\.ca is empty \| / },
    {
      name: "a missing file",
      files: () => ({ cert: path.join(folder, "none.crt") }),
      says: /^Cannot read .+none\.crt: .*ENOENT.* \| Check the path/,
    },
    { name: "a folder", files: () => ({ ca: folder }), says: /^Cannot read .+: .*EISDIR.* \| Check the path/ },
    {
      name: "a certificate that is cut off",
      files: () => ({ cert: file("cut.crt", certPem.slice(0, 300)) }),
      says: /^Certificate 1 in .+cut\.crt is corrupt \| Copy the file again/,
    },
    {
      name: "a chain that is cut off",
      files: () => ({ cert: file("cut-chain.crt", certPem + authority.pem.slice(0, 300)) }),
      says: /^Certificate 2 in .+cut-chain\.crt is corrupt \| Copy the file again/,
    },
    {
      name: "a corrupt certificate in a chain",
      files: () => ({
        cert: file("damaged.crt", certPem + authority.pem.replace(/\n.{20}/, "\nAAAAAAAAAAAAAAAAAAAA")),
      }),
      says: /^Certificate 2 in .+damaged\.crt is corrupt \| Copy the file again/,
    },
    {
      name: "swapped certificate and key files",
      files: () => ({ cert: server.key, key: server.cert }),
      says: /^.+server\.key has a private key, but no certificate \| .*certificate/,
    },
  ];
  for (const { name, use, files, says } of cases)
    test(name, async () => {
      await assert.rejects(readKeys({ ...server, ...files() }, use), (error) => {
        assert.ok(error instanceof TlsFileError, String(error));
        assert.match(`${error.message} | ${error.todo}`, says);
        return true;
      });
    });
});

describe("files that change", () => {
  /** Watches a copy of the server's certificate files, and collects the errors that are reported for them. */
  async function open(name: string) {
    const clock = new ManualClock(Date.now() * 1_000);
    const reported: string[] = [];
    const own = path.join(folder, name);
    fs.cpSync(path.dirname(server.cert), own, { recursive: true });
    const [cert, key, ca] = ["server.crt", "server.key", "ca.crt"].map((file) => path.join(own, file));
    assert.ok(cert && key && ca);
    const paths = { cert, key, ca };
    const files = await TlsFiles.open(paths, { clock, onUnusable: ({ message }) => reported.push(message) });
    const next = await authority.make({ kind: "server", name: "next", hosts: [] });
    /** Advances the clock until the files have been polled a few times. */
    const readAgain = async () => {
      const readsBefore = clock.started;
      await until(async () => {
        await clock.pass(5_000);
        return clock.started >= readsBefore + 3;
      });
    };
    const replacePair = (pair: PemPair) => {
      fs.writeFileSync(paths.cert, pair.certificate);
      fs.writeFileSync(paths.key, pair.key);
    };
    return { clock, files, reported, paths, next, readAgain, replacePair };
  }

  test("the old pair stays in use until the new one is complete", async () => {
    const { files, reported, paths, next, readAgain } = await open("one-by-one");
    const changes: string[][] = [];
    files.onChange((changed) => changes.push([...changed]));
    fs.writeFileSync(paths.cert, next.certificate);
    await readAgain();
    assert.deepEqual({ cert: files.keys.cert, changes }, { cert: certPem, changes: [] });
    assert.deepEqual(reported, [`The key in ${paths.key} does not belong to the certificate in ${paths.cert}`]);
    fs.writeFileSync(paths.key, next.key);
    await readAgain();
    const { cert, key } = files.keys;
    assert.deepEqual({ cert, key }, { cert: next.certificate, key: next.key });
    fs.appendFileSync(paths.ca, certPem);
    await readAgain();
    assert.deepEqual(changes, [[paths.cert, paths.key], [paths.ca]]);
    assert.equal(reported.length, 1);
    files.close();
  });

  test("certificates are parsed once per change", async () => {
    const { files, next, readAgain, replacePair } = await open("parsed");
    const { validity, authorities } = files;
    await readAgain();
    assert.equal(files.validity, validity);
    assert.equal(files.authorities, authorities);
    assert.equal(files.serialNumber, new X509Certificate(certPem).serialNumber);
    replacePair(next);
    await readAgain();
    assert.notEqual(files.validity, validity);
    assert.equal(files.serialNumber, new X509Certificate(next.certificate).serialNumber);
    files.close();
  });

  test("temporarily missing files are reported once", async () => {
    const { files, reported, paths, readAgain } = await open("gone");
    fs.renameSync(paths.cert, `${paths.cert}.old`);
    await readAgain();
    assert.equal(files.keys.cert, certPem);
    assert.match(reported.join(), /^Cannot read .+server\.crt: [^,]*ENOENT[^,]*, open '.+'$/);
    fs.renameSync(`${paths.cert}.old`, paths.cert);
    await readAgain();
    fs.renameSync(paths.cert, `${paths.cert}.old`);
    await readAgain();
    assert.equal(reported.length, 2, "it is gone for the second time");
    files.close();
  });

  test("a pair that is valid now is not replaced by one that isn't", async () => {
    const { clock, files, reported, paths, readAgain, replacePair } = await open("validity");
    const make = (state: CertificateState) => authority.make({ kind: "server", name: state, hosts: [] }, state);
    replacePair(await make("expired"));
    await readAgain();
    assert.equal(files.keys.cert, certPem);
    assert.deepEqual(reported, [`The certificate in ${paths.cert} has expired, or is not valid yet`]);

    const future = await make("future");
    replacePair(future);
    await readAgain();
    assert.equal(files.keys.cert, certPem);
    clock.take(2 * 86_400_000);
    await readAgain();
    assert.equal(files.keys.cert, future.certificate, "it is valid now");
    files.close();
  });

  test("authorities that are valid now are not replaced by an expired one", async () => {
    const { files, reported, paths, readAgain } = await open("authorities");
    const expired = await createAuthority({
      nowMs: 0,
      lifetimeMs: 86_400_000,
      serialNumber: new Uint8Array(16).fill(1),
    });
    fs.writeFileSync(paths.ca, expired.certificate);
    await readAgain();
    assert.equal(files.keys.ca, authority.pem);
    assert.deepEqual(reported, [`The certificate in ${paths.ca} has expired, or is not valid yet`]);
    fs.writeFileSync(paths.ca, expired.certificate + authority.pem);
    await readAgain();
    assert.equal(files.keys.ca, expired.certificate + authority.pem);
    files.close();
  });

  test("the check at the start also applies to each new pair", async () => {
    const { files, reported, next, readAgain, replacePair } = await open("checked");
    const check = (cert: string) => (cert === certPem ? undefined : { why: "It is that of another node", todo: "" });
    files.checkEach(check);
    replacePair(next);
    await readAgain();
    assert.equal(files.keys.cert, certPem);
    assert.deepEqual(reported, ["It is that of another node"]);
    assert.throws(() => files.checkEach(() => check("other")), TlsFileError);
    files.close();
  });
});
