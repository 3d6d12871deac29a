/**
 * Runs the documented commands for security and for a standalone node. test/cluster/page-commands.test.ts covers
 * clusters. Pages that show command output have separate tests, which compare that output.
 */
import assert from "node:assert/strict";
import * as path from "node:path";
import { describe, test } from "node:test";
import { commandLinesOf, read } from "../support/doc-pages.ts";
import { KeyServer, keySetText, signingKey, signToken } from "../support/key-server.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { host, needsLoopbackHosts, PageShell, type Replacements } from "../support/page-shell.ts";
import { unless } from "../support/skip.ts";
import { toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";

const options = { timeout: 180_000, ...needsLoopbackHosts };
const issuer = "https://login.example.com";
const grpcurl = toolPath("grpcurl");

describe("docs/security.md and docs/access.md", () => {
  const shell = new PageShell();
  const run = shell.run.bind(shell);
  let node: ServerProcess | undefined;
  let port = "";

  /** Stops the running node, and starts a new one with a command from a docs page. */
  async function serve(page: string, start: string, replacements?: Replacements, more = ""): Promise<void> {
    await node?.end("SIGTERM");
    node = shell.spawn(`${shell.command(page, start, replacements)} --listen 127.0.0.1:0 ${more}`);
    port = await portOf(node);
    await node.ready(`https://127.0.0.1:${port}`, shell.read("certs/ca.crt"));
    exportFrom(shell, "security.md", { 8400: port });
  }

  const tlsFlags = "--tls-cert certs/server.crt --tls-key certs/server.key --client-ca certs/ca.crt";

  test("a node gets certificates, and a backend gets permissions", options, async () => {
    run("security.md", "tailrace certs init");
    await serve("security.md", "tailrace serve --tls-cert certs/");
    run("security.md", "tailrace cluster status");
    run("security.md", "tailrace certs issue client billing");
    run("security.md", "tailrace acl allow cert:billing");
    assert.match(run("security.md", "echo paid"), /^appended 1 record/);
  });

  test("grpcurl reads with the certificate", { ...options, ...unless(!!grpcurl, "grpcurl is not installed") }, () => {
    const output = run("security.md", "grpcurl -cacert", { grpcurl: grpcurl ?? "", 8400: port });
    assert.ok(output.includes(btoa("paid")), output);
  });

  test("the audit is configured and followed", options, async () => {
    run("security.md", "tailrace acl allow cert:auditor");
    run("security.md", "tailrace streams set _audit");
    const follower = shell.start("security.md", "tailrace read _audit --follow");
    await until(() => follower.output().includes("SetPolicy"), follower.output.bind(follower));
    await follower.end("SIGKILL");
  });

  test("the policy is checked, changed and replaced", options, () => {
    run("access.md", "tailrace acl check cert:billing read invoices/eu");
    run("access.md", "tailrace acl remove cert:billing");
    shell.write("policy.json", policyOf("access.md"));
    run("access.md", "tailrace acl set");
    run("access.md", "tailrace acl show");
    shell.write("policy.json", policyOf("security.md"));
    run("security.md", "tailrace acl set policy.json");
    run("security.md", "tailrace acl remove anonymous");
  });

  test("a token is created, listed, checked and revoked", options, () => {
    const create = (page: string) => /tailrace_([0-9a-f]{16})_/.exec(run(page, "tailrace tokens create"))?.[1] ?? "";
    const ID = create("access.md");
    assert.ok(run("access.md", "tailrace tokens ls").includes(ID));
    run("access.md", "tailrace acl check token:ID", { ID });
    run("access.md", "tailrace tokens revoke", { ID });
    run("security.md", "tailrace tokens revoke", { "4f1d0a83c2b95e67": create("security.md") });
    assert.doesNotMatch(run("access.md", "tailrace tokens ls"), /[0-9a-f]{16}/);
  });

  test("a web page reads with the token of an identity provider", options, async () => {
    const key = await signingKey("k1");
    shell.write("own-keys.json", keySetText(key.jwk));
    const keys = { [`${issuer}/.well-known/jwks.json`]: "own-keys.json" };
    await serve("security.md", `tailrace serve ${tlsFlags} --jwt-keys`, keys);
    run("security.md", "tailrace acl allow role:reader");
    shell.sh("echo headline | tailrace append news/today");
    const claims = { iss: issuer, aud: "tailrace", sub: "bob", exp: Math.floor(Date.now() / 1000) + 600 };
    shell.env["TOKEN"] = await signToken(key, { ...claims, roles: ["reader"] });
    shell.write("own-token", await signToken(key, claims));
    assert.match(run("security.md", "curl --cacert", { 8400: port }), new RegExp(`headline|${btoa("headline")}`));
  });

  test("an operator who blocked all certificates gets back in with a token", options, async () => {
    const byToken = "env -u TAILRACE_CERT -u TAILRACE_KEY bash -c";
    shell.sh(`tailrace acl allow jwt:${issuer}:bob administer`);
    shell.sh(`${byToken} 'TAILRACE_TOKEN=$(cat own-token) tailrace acl block "cert:*"'`);
    await serve("access.md", "tailrace serve --jwt-keys", { ISSUER: issuer }, tlsFlags);
    shell.sh("! tailrace acl show");
    run("access.md", "TAILRACE_TOKEN=", { "TAILRACE_TOKEN=": "unset TAILRACE_CERT TAILRACE_KEY; TAILRACE_TOKEN=" });
    shell.sh("tailrace acl show");
  });

  test("stolen certificates and tokens are blocked", options, () => {
    run("security.md", "tailrace certs show certs/client-billing.crt");
    for (const subject of ["serial:1", "cert:", "jwt:"]) run("security.md", `tailrace acl block ${subject}`);
    shell.sh(`! ${shell.command("security.md", "echo paid")}`);
  });

  test("a node behind a proxy starts", options, async () => {
    await serve("security.md", "tailrace serve --tls-cert server.crt", { " server.": " certs/server." });
    assert.equal(await node?.end("SIGTERM"), 0);
  });

  test("certificates are issued and renewed", options, () => {
    shell.sh("rm -r certs");
    run("security.md", "tailrace certs init --host log.example.com");
    run("security.md", "tailrace certs issue server fra2 --host log.example.com");
    run("security.md", "tailrace certs issue peer fra2");
    run("security.md", "tailrace certs issue peer '*'");
    run("security.md", "tailrace certs issue client billing --role");
    const before = run("security.md", "tailrace certs show certs/*");
    run("security.md", "tailrace certs renew certs/server.crt certs/");
    assert.notEqual(run("security.md", "tailrace certs show certs/*"), before);
  });

  test("a second node joins by the command that `certs init` prints, and the one in the page", options, async () => {
    shell.sh("rm -r certs data");
    const printed = run("security.md", "tailrace certs init --host 10.0.0.1").replace(/\\\n */g, "");
    const first = shell.spawn(
      /tailrace serve .*/.exec(printed)?.[0].replace(/(0\.0\.0\.0|\[::\]):/g, `${host(1)}:`) ?? "",
    );
    await first.ready(`https://${host(1)}:8400`, shell.read("certs/ca.crt"));
    run("security.md", "tailrace certs issue server fra2 --host 10.0.0.2");
    run("security.md", "tailrace certs issue peer fra2");
    const second = shell.spawn(`${shell.command("security.md", "tailrace serve --node-id fra2")} --data data2`);
    await second.ready(`https://${host(2)}:8400`, shell.read("certs/ca.crt"));
    assert.match(shell.sh(`tailrace cluster members --server https://${host(2)}:8400`), /fra1.*\n.*fra2/);
  });

  test("every tailrace command in their blocks has run", options, () => {
    assert.deepEqual(shell.notRun("security.md", "access.md"), []);
  });
});

describe("docs/production.md, docs/settings.md, docs/offline.md and docs/tracing.md", () => {
  const shell = new PageShell();
  const run = shell.run.bind(shell);
  let node: ServerProcess;

  test("the file of variables passes the doctor, and starts a node", options, async () => {
    run("production.md", "tailrace certs init");
    const variables = commandLinesOf("docs/production.md").filter((line) => /^TAILRACE_\w+=\S+$/.test(line));
    const local = variables.join(" ").replaceAll("/etc/tailrace/", "").replace("[::]:8400", "127.0.0.1:0");
    const doctor = shell.command("production.md", "tailrace doctor --data", { "/var/lib/tailrace": "data" });
    // Other findings depend on the machine.
    const findings = shell.sh(`env ${local} ${doctor}`, [0, 1]);
    for (const check of ["settings", "certificates", "data-folder"])
      assert.match(findings, new RegExp(`^ok +${check} `, "m"));

    node = shell.spawn(`env ${local} tailrace serve --data data`);
    const port = await portOf(node);
    exportFrom(shell, "production.md", { "log.example.com:8400": `localhost:${port}` });
    await node.ready(`https://localhost:${port}`, shell.read("certs/ca.crt"));
  });

  test("a stream is configured, and its receipt verified", options, () => {
    for (const verb of ["create", "set", "describe"]) run("settings.md", `tailrace streams ${verb} orders`);
    shell.write("today.log", "one\n");
    run("offline.md", "tailrace append orders");
    run("offline.md", "tailrace verify orders", { "http://127.0.0.1:8400": shell.env["TAILRACE_SERVER"] ?? "" });
  });

  test("the node is backed up, and its data folder examined", options, async () => {
    const bucket = { "s3://backups/tailrace": path.join(shell.folder, "backups") };
    run("production.md", "tailrace backup s3", bucket);
    run("production.md", "tailrace restore s3", bucket);
    assert.equal(await node.end("SIGTERM"), 0);
    assert.match(run("offline.md", "tailrace inspect DIR", { DIR: "data" }), /orders/);
    run("offline.md", "tailrace verify DIR", { DIR: "data" });
    run("offline.md", "tailrace repair DIR", { DIR: "data" });
  });

  test("a request with a traceparent reaches the collector", options, async () => {
    const collector = await KeyServer.start();
    collector.answer = (request, response) => void request.resume().on("end", () => response.end());
    const endpoint = { "http://collector:4318": new URL(collector.url).origin };
    const traced = shell.spawn(
      `${shell.command("tracing.md", "tailrace serve --trace", endpoint)} --listen ${host(3)}:8400`,
    );
    await traced.ready(`http://${host(3)}:8400`);
    assert.match(run("tracing.md", "curl -i", { "127.0.0.1": host(3) }), /^HTTP\/1.1 20/);
    await traced.end("SIGTERM");
    await collector.stop();
    assert.ok(collector.requests > 0);
  });

  test("every tailrace command in their blocks has run", options, () => {
    // test/cli/settings.test.ts compares the output of `config show`.
    const notRun = shell.notRun("production.md", "settings.md", "offline.md", "tracing.md");
    assert.deepEqual(
      notRun.filter((command) => !command.includes("config show")),
      [],
    );
  });
});

function portOf(node: ServerProcess): Promise<string> {
  return node.until("it listened", () => /https:\/\/[\w.]+:([1-9]\d*)/.exec(node.output())?.[1]);
}

/** Sets the variables of the page's `export` commands. */
function exportFrom(shell: PageShell, page: string, address: Replacements): void {
  const exports = [shell.command(page, "export TAILRACE_SERVER", address), shell.command(page, "export TAILRACE_CERT")];
  for (const [, name = "", value] of exports.join(" ").matchAll(/(\w+)=(\S+)/g)) shell.env[name] = value;
}

function policyOf(page: string): string {
  return /```json\n([^`]*"rules".*?)```/s.exec(read(`docs/${page}`))?.[1] ?? assert.fail(`${page} has no policy`);
}
