/**
 * A node's reports to its operator about certificates, key sets and callers: in its log, in `cluster status` and in
 * metrics.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { overview } from "../../src/cli/cluster/ask-nodes.ts";
import { useCredentials } from "../../src/cli/common/credentials.ts";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { ServerSchema } from "../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { getText, TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import { KeyServer, keySetText, signingKey } from "../support/key-server.ts";
import { variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const dayMs = 86_400_000;
const folder = temporaryFolder();
const canMount = spawnSync("unshare", ["--mount", "true"]).status === 0;
const tokenFlags = ["--jwt-issuers", "https://login.example.com", "--jwt-audiences", "tailrace"];
let authority: TestAuthority;
/** Flags of a command that an administrator runs. */
let admin: readonly string[] = [];
let keySet = "";
before(async () => {
  authority = await TestAuthority.create(path.join(folder, "certs"));
  const pair = await authority.make({ kind: "client", name: "admin", roles: ["admin"] });
  const { cert, key } = authority.write("admin", pair);
  admin = ["--ca", authority.ca, "--cert", cert, "--key", key];
  keySet = keySetText((await signingKey("a")).jwk);
});

/** The lines of its log with a notice, as `LEVEL KIND`. */
function noticesOf(node: NodeProcess): readonly string[] {
  return [...node.output().matchAll(/^\{"level":(\d+).*"notice":"(\w+)"/gm)].map(
    ([, level, kind]) => `${level} ${kind}`,
  );
}

/** The findings of `tailrace cluster status`. */
async function statusOf(node: NodeProcess, flags: readonly string[] = []): Promise<string> {
  const { stdout, stderr } = await runCli(node.url, ["cluster", "status", ...flags]);
  assert.equal(stderr, "");
  return stdout.toString().split("\n\n", 1)[0]?.split("\n").slice(1).join("\n") ?? "";
}

describe("a key set", () => {
  const privateKey = JSON.stringify({ keys: [{ kty: "EC", crv: "P-256", x: "", y: "", d: "" }] });
  const contents: readonly [string, string | undefined, RegExp][] = [
    ["is missing", undefined, /Cannot use the key set \S+0\.json \(--jwt-keys\): .*ENOENT/],
    ["is empty", "", /Cannot use the key set \S+1\.json .*: it is not JSON/],
    ["is cut off", '{"keys":[{"kty"', /Cannot use the key set \S+2\.json .*: it is not JSON/],
    ["has no key", '{"keys":[]}', /Cannot use the key set \S+3\.json .*: it has no key that can check tokens/],
    [
      "has a private key",
      privateKey,
      /Cannot use the key set \S+4\.json .*: key 1 of 1: it is a private key, so anyone/,
    ],
  ];
  for (const [index, [name, text, says]] of contents.entries()) {
    test(`in a file that ${name} is an error at start`, { timeout }, async () => {
      const file = path.join(folder, `${index}.json`);
      if (text !== undefined) fs.writeFileSync(file, text);
      const data = path.join(folder, `data-${index}`);
      const args = ["serve", "--data", data, "--listen", "127.0.0.1:0", "--jwt-keys", file, ...tokenFlags];
      const { code, stdout, stderr } = await runCli("", args);
      assert.match(stderr + stdout, says);
      assert.notEqual(code, 0);
      assert.ok(!fs.existsSync(data));
    });
  }

  test("in a file that breaks later is reported once, and once when it is good again", { timeout }, async () => {
    const file = path.join(folder, "breaks.json");
    fs.writeFileSync(file, keySet);
    const args = ["--tls-mode", "required", "--jwt-keys", file, ...tokenFlags];
    const node = await startNode({ data: path.join(folder, "breaks"), args });
    assert.deepEqual(noticesOf(node), []);
    fs.writeFileSync(file, keySet.slice(0, -9));
    await node.until("it warned", () => noticesOf(node)[0]);
    fs.writeFileSync(file, keySet);
    await node.until("it cleared the warning", () => noticesOf(node)[1]);
    assert.deepEqual(noticesOf(node), ["40 jwt_keys_unreadable", "30 jwt_keys_unreadable"]);
    await node.end("SIGTERM");
  });

  test("at a URL that can't be reached is in the log and in the status", { timeout }, async () => {
    const server = await KeyServer.start();
    server.answer = (_, response) => void response.writeHead(503).end();
    const { cert, key } = await authority.server();
    const args = [
      "--tls-cert",
      cert,
      "--tls-key",
      key,
      "--client-ca",
      authority.ca,
      "--jwt-keys",
      server.url,
      ...tokenFlags,
    ];
    const node = await startNode({ data: path.join(folder, "unreached"), args, ca: authority.pem });
    await node.until("it reported", () => noticesOf(node).find((notice) => notice === "50 jwt_keys_unreadable"));
    const status = await statusOf(node, admin);
    assert.match(status, /^problem: On node \w+, the key set http:\S+ \(--jwt-keys\) can't be used: .* status 503/);
    assert.match(status, /all tokens are rejected/);
    await server.stop();
    await node.end("SIGTERM");
  });
});

describe("a certificate", () => {
  test("that expires soon or has expired is reported, and a metric has its expiry", { timeout }, async () => {
    const hosts = [{ type: "ip", value: "127.0.0.1" }] as const;
    const expired = authority.write("old", await authority.make({ kind: "peer", nodeId: "a", hosts }, "expired"));
    const lifetimeMs = dayMs / 24;
    const own = authority.write(
      "soon",
      await authority.make({ kind: "server", name: "a", hosts }, "valid", lifetimeMs),
    );
    // The certificate is backdated by an hour, so half of its lifetime remains: too much for a warning.
    const args = ["--node-id", "a", "--tls-cert", own.cert, "--tls-key", own.key, "--peer-listen", "127.0.0.1:0"];
    const peer = ["--peer-cert", expired.cert, "--peer-key", expired.key, "--peer-ca", authority.ca];
    const node = await startNode({ data: path.join(folder, "expired"), args: [...args, ...peer], ca: authority.pem });
    assert.deepEqual(noticesOf(node), ["50 peer_cert_expired"]);
    assert.match(
      await statusOf(node, ["--ca", authority.ca]),
      /^problem: On node a, the certificate in \S+old\.crt \(--peer-cert\) expired at .* "tailrace certs renew \S+old\.crt"/,
    );
    const metrics = await getText(`${node.url}/metrics`, authority.pem);
    const times = [
      ...metrics.matchAll(/^tailrace_certificate_expiry_timestamp_seconds\{certificate="(\w+)"\} (\d+)$/gm),
    ];
    const leftHours = times.map(([, name, seconds]) => [
      name,
      Math.round((Number(seconds) - Date.now() / 1_000) / 3_600),
    ]);
    assert.deepEqual(leftHours, [
      ["tls_cert", 1],
      ["peer_cert", -24],
      ["peer_ca", 365 * 24],
    ]);
    await node.end("SIGTERM");
  });
});

describe("a private key", () => {
  test("that is world-readable or is in the CA file is reported until this is fixed", {
    timeout,
  }, async () => {
    const { cert, key } = await authority.server();
    fs.chmodSync(key, 0o644);
    const ca = path.join(folder, "with-key.crt");
    fs.writeFileSync(ca, authority.pem + fs.readFileSync(key, "utf8"));
    const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", ca];
    const node = await startNode({ data: path.join(folder, "exposed"), args, ca: authority.pem });
    assert.deepEqual(noticesOf(node), ["40 tls_key_readable", "40 client_ca_has_key"]);
    assert.ok(node.output().includes(`Run \\"chmod 600 ${key}\\"`));
    fs.chmodSync(key, 0o640);
    fs.writeFileSync(ca, authority.pem);
    await node.until("it cleared the warnings", () => noticesOf(node)[3]);
    assert.deepEqual(noticesOf(node).slice(2).sort(), ["30 client_ca_has_key", "30 tls_key_readable"]);
    await node.end("SIGTERM");
  });

  for (const { runtime, program } of variantsOf(runtimePrograms)) {
    test(`in a mounted secret is not reported on ${runtime}`, {
      timeout,
      ...unless(canMount, "only root can mount a read-only folder"),
      ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno"),
    }, async () => {
      if (runtime === "node") compileForNode();
      const secrets = fs.mkdtempSync(path.join(folder, "secrets-"));
      const { cert, key } = await authority.server();
      const args = ["--tls-cert", cert, "--tls-key", path.join(secrets, "tls.key")];
      fs.copyFileSync(key, path.join(secrets, "tls.key"));
      fs.chmodSync(path.join(secrets, "tls.key"), 0o644);
      // As in a container, the node's user may read the key, but not write it.
      fs.chownSync(path.join(secrets, "tls.key"), 65534, 65534);
      const mount = `mount --bind ${secrets} ${secrets} && mount -o remount,bind,ro ${secrets} && exec "$@"`;
      const wrapper = ["unshare", "--mount", "sh", "-c", mount, "sh", "setpriv", "--bounding-set=-dac_override"];
      const data = path.join(folder, `mounted-${runtime}`);
      const node = await startNode({ data, args, wrapper, program, ca: authority.pem });
      assert.deepEqual(noticesOf(node), []);
      await node.end("SIGTERM");
      if (runtime === "node") removeCompiled();
    });
  }
});

describe("a policy that allows too much to callers without a credential", () => {
  test("is reported when it is set and in the status, also on loopback", { timeout }, async () => {
    const { cert, key } = await authority.server();
    const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca];
    const node = await startNode({ data: path.join(folder, "anonymous"), args, ca: authority.pem });
    const allow = async (...permission: string[]) =>
      (await runCli(node.url, ["acl", "allow", "anonymous", ...permission, ...admin])).stderr;
    assert.equal(await allow("view", "news"), "");
    assert.equal(await statusOf(node, admin), "nothing is wrong");
    assert.match(await allow("read", "news"), /may also move cursors .* allow "view" instead/);
    assert.match(await statusOf(node, admin), /^warning: .* grants "read" to anonymous/);
    assert.match(await allow("delete", "news"), /without a credential, may delete streams/);
    assert.match(
      await statusOf(node, admin),
      /^warning: On node \w+, callers without a credential can delete streams/m,
    );
    assert.match(await allow("administer"), /without a credential, may change this access policy/);
    assert.match(
      await statusOf(node, admin),
      /^warning: On node \w+, callers without .* can change the access policy/m,
    );
    await node.end("SIGTERM");
  });
});

describe("a node that accepts only tokens", () => {
  const warning = /"level":40,.*Nobody can administer the cluster: .*--client-ca/;
  const start = async (name: string, args: readonly string[] = [], ca?: string) => {
    const keys = path.join(folder, "keys.json");
    fs.writeFileSync(keys, keySet);
    const flags = ["--node-id", name, "--jwt-keys", keys, ...tokenFlags, ...args];
    const node = await startNode({ data: path.join(folder, name), args: flags, ...(ca === undefined ? {} : { ca }) });
    await node.until("it was ready", () => /Ready at /.test(node.output()) || undefined);
    return node;
  };

  test("warns that nobody can administer it, until the policy names an administrator", { timeout }, async () => {
    const tokensOnly = await start("tokens");
    assert.match(tokensOnly.output(), warning);
    await tokensOnly.end("SIGTERM");
    const { cert, key } = await authority.server();
    const clientCaFlags = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca];
    const withClientCa = await start("tokens", clientCaFlags, authority.pem);
    assert.doesNotMatch(withClientCa.output(), warning);
    const allowed = await runCli(withClientCa.url, ["acl", "allow", "role:operators", "administer", ...admin]);
    assert.equal(allowed.code, 0, allowed.stderr);
    await withClientCa.end("SIGTERM");
    const named = await start("tokens");
    assert.doesNotMatch(named.output(), warning);
    await named.end("SIGTERM");
  });

  test("doesn't warn if another node of its cluster accepts client certificates", { timeout }, async () => {
    const [port] = await freePorts("127.0.0.1", 1);
    const peerFlags = async (name: string) => {
      const { cert, key } = await authority.peer(name);
      return ["--peer-cert", cert, "--peer-key", key, "--peer-ca", authority.ca];
    };
    const { cert, key } = await authority.server();
    const clientCaFlags = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca];
    const listen = ["--peer-listen", `127.0.0.1:${port}`];
    const first = await start("first", [...clientCaFlags, ...listen, ...(await peerFlags("first"))], authority.pem);
    const joins = ["--peer-listen", "127.0.0.1:0", "--seeds", `127.0.0.1:${port}`];
    const second = await start("second", [...joins, ...(await peerFlags("second"))]);
    assert.doesNotMatch(second.output(), warning);
    for (const node of [second, first]) await node.end("SIGTERM");
  });
});

describe("a node that has an access policy, but can't authenticate callers", () => {
  test("says so in its log, and to callers", { timeout }, async () => {
    const data = path.join(folder, "unknown");
    const policy = path.join(folder, "policy.json");
    fs.writeFileSync(policy, JSON.stringify({ rules: [{ subject: "cert:a", allow: ["read"], streams: ["s"] }] }));
    const { cert, key } = await authority.server();
    const args = ["--tls-cert", cert, "--tls-key", key];
    const withClientCa = await startNode({ data, args: [...args, "--client-ca", authority.ca], ca: authority.pem });
    assert.deepEqual((await runCli(withClientCa.url, ["acl", "set", policy, ...admin])).stderr, "");
    await withClientCa.end("SIGTERM");
    const node = await startNode({ data, args, ca: authority.pem });
    assert.deepEqual(noticesOf(node), ["50 callers_unknown"]);
    const { stderr } = await runCli(node.url, ["cluster", "status", ...admin]);
    assert.match(stderr, /this node can't authenticate callers, .* started without --client-ca and --jwt-keys/);
    useCredentials({ ca: authority.ca });
    const servers = [create(ServerSchema, { id: "b", apiUrl: node.url })];
    const { unreached } = await overview({ servers });
    assert.match(unreached[0]?.hint ?? "", /^Restart it with --tls-cert/);
    await node.end("SIGTERM");
  });
});
