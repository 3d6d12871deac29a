/** A node and `certs show` agree on the subject of each form of name that openssl writes. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { ask } from "../protocols/support/secured-node.ts";
import { runCli } from "../support/cli.ts";
import { startNode } from "../support/node-process.ts";
import { type OpensslRequest, opensslCertificate, pemOf, withOpenssl } from "../support/openssl.ts";
import { temporaryFolder } from "./support.ts";

const [teletex, bmp] = ["MASK:0x4", "MASK:0x800"];
/** A pattern stands for the reason of a rejection. */
const cases: readonly (readonly [OpensslRequest, string | RegExp])[] = [
  [{ subject: "/CN=Users/CN=alice" }, "cert:alice"],
  [{ subject: "/CN=Users/CN=bob/O=Example" }, "cert:bob"],
  [{ subject: "/CN=Users\\/CN=bob" }, "cert:Users/CN=bob"],
  [{ subject: "/CN=bob\\, CN=alice" }, "cert:bob, CN=alice"],
  [{ subject: "/CN=Users/UID=7+CN=carol" }, "cert:carol"],
  [{ subject: "/CN=Users+CN=bob" }, /joins several common names/],
  [{ subject: "/CN=\ufeffalice" }, "cert:\ufeffalice"],
  [{ subject: "/CN=Müller", stringMask: teletex }, "cert:Müller"],
  [{ subject: "/CN=Möller", stringMask: teletex }, "cert:Möller"],
  [{ subject: "/CN=Mäller", stringMask: teletex, isBytewise: true }, "cert:Mäller"],
  [{ subject: "/CN=alice", stringMask: bmp }, "cert:alice"],
  [{ subject: "/CN=慢", stringMask: bmp }, "cert:慢"],
  [{ subject: "/O=Example" }, /neither a name nor a role/],
  [{ subject: "/O=Example", alternativeNames: "IP:10.0.0.1" }, /neither a name nor a role/],
  [{ subject: "/CN=DNS:a.example" }, /common name begins with .*DNS:/],
  [{ subject: "/O=Example", alternativeNames: "DNS:a.example" }, "cert:DNS:a.example"],
];

test("the last common name is the subject, in any encoding", { ...withOpenssl, timeout: 120_000 }, async () => {
  const folder = temporaryFolder();
  const issuer = opensslCertificate(folder, "ca", { subject: "/CN=ca", isAuthority: true });
  const server = opensslCertificate(folder, "server", { subject: "/CN=s", issuer, alternativeNames: "IP:127.0.0.1" });
  const args = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", issuer.cert];
  const node = await startNode({ data: path.join(folder, "data"), args, ca: pemOf(issuer) });
  const clients = cases.map(([request, expected], at) => {
    return { expected, ...opensslCertificate(folder, `client-${at}`, { ...request, issuer }) };
  });
  const { stdout } = await runCli(node.url, ["certs", "show", "--json", ...clients.map(({ cert }) => cert)]);
  const shown = stdout.toString().trim().split("\n");
  for (const [at, { expected, cert, key }] of clients.entries()) {
    const tls = { ca: pemOf(issuer), cert: fs.readFileSync(cert), key: fs.readFileSync(key) };
    const { status, body } = await ask(node.url, { method: "GET", path: "/v1/streams/s" }, { tls, headers: {} });
    const { policySubject, whyRejected } = JSON.parse(shown[at] ?? "");
    if (typeof expected === "string") {
      assert.deepEqual([status, policySubject], [403, expected]);
      assert.ok(body.includes(expected), `${expected}: ${body}`);
    } else {
      assert.deepEqual([status, policySubject], [401, null]);
      for (const text of [body, whyRejected]) assert.match(text, expected);
    }
  }
  const text = await runCli(node.url, ["certs", "show", clients[0]?.cert ?? ""]);
  assert.match(text.stdout.toString(), /^policy subject cert:alice$/m);
  await node.end("SIGTERM");
});

test("certificates with a role and no name don't share tokens", { ...withOpenssl, timeout: 120_000 }, async () => {
  const folder = temporaryFolder();
  const issuer = opensslCertificate(folder, "ca", { subject: "/CN=ca", isAuthority: true });
  const server = opensslCertificate(folder, "server", { subject: "/CN=s", issuer, alternativeNames: "IP:127.0.0.1" });
  const args = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", issuer.cert];
  const node = await startNode({ data: path.join(folder, "data"), args, ca: pemOf(issuer) });
  const callerWith = (role: string) => {
    const alternativeNames = `URI:tailrace://role/${role}`;
    const { cert, key } = opensslCertificate(folder, role, { subject: "/O=Example", issuer, alternativeNames });
    const tls = { ca: pemOf(issuer), cert: fs.readFileSync(cert), key: fs.readFileSync(key) };
    return async (method: string, request: object) => {
      const call = { method: "POST", path: `/tailrace.v1.AccessService/${method}`, body: JSON.stringify(request) };
      return JSON.parse((await ask(node.url, { ...call, type: "application/json" }, { tls, headers: {} })).body);
    };
  };
  const [admin, owner, other] = [callerWith("admin"), callerWith("owner"), callerWith("other")];
  await admin("SetPolicy", { policy: JSON.stringify({ rules: [{ subject: "role:owner", allow: ["observe"] }] }) });
  const { accessToken } = await owner("CreateToken", { allow: ["observe"] });
  assert.deepEqual(await other("ListTokens", {}), {});
  assert.equal((await other("RevokeToken", { id: accessToken.id })).code, "invalid_argument");
  assert.deepEqual(await owner("ListTokens", {}), { tokens: [accessToken] });
  await node.end("SIGTERM");
});
