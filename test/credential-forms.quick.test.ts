/** Every reader of a key, secret, token or certificate accepts it as editors, shells and secret stores leave it. */
import assert from "node:assert/strict";
import { createHmac, X509Certificate } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { decodeJwt } from "jose";
import { fileSource } from "../src/access/key-set-source.ts";
import { parseKeySet } from "../src/access/verification-keys.ts";
import { keyPairIn } from "../src/archive/credentials.ts";
import { createAuthority, openAuthority } from "../src/certs/authority.ts";
import { readCertificates } from "../src/certs/certificate-facts.ts";
import { addKey, keyFilesIn } from "../src/cli/access/keys.ts";
import { tokenInFile } from "../src/cli/common/bearer-token.ts";
import { tidyEnvironment } from "../src/cli/common/environment.ts";
import { secretOf } from "../src/cli/push/arguments.ts";
import { Token } from "../src/client/common/token.ts";
import { verifiedBody } from "../src/client/push-signature.ts";
import { signToken } from "../src/client/sign-token.ts";
import { renewable } from "../src/client/transport/certificates.ts";
import { systemRandom } from "../src/host/random.ts";
import { readAuthorities, readKeys } from "../src/host/tls-files.ts";
import { TestAuthority } from "./support/certificates.ts";
import { temporaryFolder } from "./support/data-folder.ts";

const folder = temporaryFolder();
const authority = await TestAuthority.create(folder);
const pair = await authority.make({ kind: "client", name: "a", roles: [] });
/** Its backslash must survive. */
const issuer = "corp\\north";
const keys = keyFilesIn(folder, issuer);
await addKey(keys);

/** Changes the text of a file, which ends with a newline. */
type Form = (text: string) => string;

const forms: Record<string, Form> = {
  "a literal \\n at the end": (text) => `${text.trim()}\\n`,
  "literal \\n": (text) => text.replaceAll("\n", "\\n"),
  "literal \\r\\n": (text) => text.replaceAll("\n", "\\r\\n"),
  "quotes and literal \\n": (text) => `"${text.replaceAll("\n", "\\n")}"\r\n`,
  "single quotes": (text) => `'${text.trim()}'`,
  "a JSON string": (text) => JSON.stringify(text),
  "a JSON string whose newlines were expanded": (text) => `"${text.replace(/["\\]/g, "\\$&")}"`,
  "a JSON string with literal \\n": (text) => JSON.stringify(text.replaceAll("\n", "\\n")),
  "a byte-order mark and CRLF": (text) => `\uFEFF${text.replaceAll("\n", "\r\n")}`,
  "spaces for newlines": (text) => text.replaceAll("\n", " "),
  indentation: (text) => text.replace(/^/gm, "  "),
};

testForms("a signing key", async (form) => {
  const line = fs.readFileSync(keys.key, "utf8");
  const indented = `${JSON.stringify(JSON.parse(line), undefined, 2)}\n`;
  const base64 = btoa(line).replace(/.{1,76}/g, "$&\n");
  for (const key of [form(line), form(indented), form(base64), Buffer.from(`\uFEFF${form(line)}`, "utf16le")]) {
    assert.equal(decodeJwt(await signToken({ key, subject: "a" })).iss, issuer);
  }
});

testForms("a key set", async (form) => {
  const keySet = fileWith(form(fs.readFileSync(keys.keySet, "utf8")));
  const text = await fileSource(keySet).read(new AbortController().signal);
  assert.equal((await parseKeySet(text, ["ES256"])).keys.length, 1);
  assert.equal((await addKey({ issuer, key: `${keySet}.key`, keySet })).otherIds.length, 1);
});

testForms("the client's token", async (form) => {
  assert.equal(await new Token(form("a.b.n\n")).forCall(), "a.b.n");
});

testForms("the command line's token", (form) => {
  const environment = { TAILRACE_TOKEN: form("a.b.n\n") };
  tidyEnvironment(environment);
  assert.deepEqual([environment.TAILRACE_TOKEN, tokenInFile(fileWith(form("a.b.n\n"))).current()], ["a.b.n", "a.b.n"]);
});

testForms("a subscription's secret", async (form) => {
  const bytes = Buffer.alloc(32, 7);
  const plain = `whsec_${bytes.toString("base64")}`;
  const secret = form(`${plain}\n`);
  assert.deepEqual([secretOf({ secret }), secretOf({ secretFile: fileWith(secret) })], [plain, plain]);
  const nowS = `${Math.floor(Date.now() / 1000)}`;
  const signature = createHmac("sha256", bytes).update(`1.${nowS}.x`).digest("base64");
  const headers = { "webhook-id": "1", "webhook-timestamp": nowS, "webhook-signature": `v1,${signature}` };
  await verifiedBody(new Request("http://127.0.0.1", { method: "POST", headers, body: "x" }), { secret });
});

testForms("a bucket's key pair", (form) => {
  const environment = { AWS_ACCESS_KEY_ID: form("id\n"), AWS_SECRET_ACCESS_KEY: form("secret'\n") };
  assert.deepEqual(keyPairIn(environment, "s3://a"), { accessKeyId: "id", secretAccessKey: "secret'" });
});

testForms("a TLS file", async (form) => {
  assert.equal(await readAuthorities(fileWith(form(authority.pem.repeat(2)))), authority.pem.repeat(2));
  const { cert, key } = await readKeys(
    { cert: fileWith(form(pair.certificate)), key: fileWith(form(pair.key)) },
    "client",
  );
  assert.deepEqual([cert, key], [pair.certificate, pair.key]);
});

testForms("the client's certificate", (form) => {
  const { ca = "" } = renewable({ ca: form(authority.pem), cert: form(pair.certificate), key: form(pair.key) }).keys;
  assert.ok(new X509Certificate(ca).ca);
});

testForms("the authority of tailrace certs", async (form) => {
  const { certificate, key } = await createAuthority({
    nowMs: Date.now(),
    lifetimeMs: 60_000,
    serialNumber: systemRandom.bytes(16),
  });
  await openAuthority(readCertificates(Buffer.from(form(certificate))).certificates, form(key));
});

function testForms(what: string, check: (form: Form) => unknown): void {
  test(`${what} is accepted in each form`, async () => {
    const failures: string[] = [];
    for (const [name, form] of Object.entries(forms)) {
      try {
        await check(form);
      } catch (error) {
        failures.push(`${name}: ${error}`);
      }
    }
    assert.deepEqual(failures, []);
  });
}

function fileWith(text: string): string {
  const file = path.join(folder, crypto.randomUUID());
  fs.writeFileSync(file, text);
  return file;
}
