/**
 * Runs the documented commands for security and for a standalone node. test/cluster/recovery/page-commands.test.ts covers
 * clusters. Pages that show command output have separate tests, which compare that output.
 */

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { commandLinesOf, read } from "../support/doc-pages.ts";
import { KeyServer, keySetText, signingKey, signToken } from "../support/key-server.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { host, needsLoopbackHosts, PageShell } from "../support/page-shell.ts";
import { unless } from "../support/skip.ts";
import { needsPrograms, toolPath } from "../support/tools.ts";
import { until } from "../support/until.ts";

const options = { ...needsPrograms("curl", "openssl"), timeout: 180_000, ...needsLoopbackHosts };
const issuer = "https://login.example.com";
const grpcurl = toolPath("grpcurl");

describe("the reference on security", () => {
  const shell = new PageShell();
  const run = shell.run.bind(shell);
  let node: ServerProcess | undefined;
  let port = "";

  /** Stops the running node, and starts a new one. */
  async function serve(command: string): Promise<void> {
    await node?.end("SIGTERM");
    node = shell.spawn(`${command} --listen 127.0.0.1:0`);
    port = await portOf(node);
    await node.ready(`https://127.0.0.1:${port}`, shell.read("certs/ca.crt"));
    callAsAdministrator(shell, port);
  }

  const tlsFlags = "--tls-cert certs/server.crt --tls-key certs/server.key --client-ca certs/ca.crt";

  const asBilling =
    "echo paid | tailrace append invoices/eu --cert certs/client-billing.crt --key certs/client-billing.key";

  test("a node gets certificates, and a backend gets permissions", options, async () => {
    shell.sh("tailrace certs init");
    await serve(`tailrace serve ${tlsFlags}`);
    shell.sh("tailrace certs issue client billing && tailrace streams create invoices/eu");
    run("reference/access.md", "tailrace acl allow cert:billing");
    assert.match(shell.sh(asBilling), /^appended 1 record/);
  });

  test("grpcurl reads with the certificate", { ...options, ...unless(!!grpcurl, "grpcurl is not installed") }, () => {
    const output = run("reference/grpc.md", "grpcurl -cacert", {
      grpcurl: grpcurl ?? "",
      8400: port,
      "client-app": "client-billing",
      "answers/1": "invoices/eu",
    });
    assert.ok(output.includes(btoa("paid")), output);
  });

  test("the audit is configured and followed", options, async () => {
    run("reference/audit.md", "tailrace acl allow cert:auditor");
    run("reference/audit.md", "tailrace streams set _audit");
    const follower = shell.start("reference/audit.md", "tailrace read _audit --follow");
    await until(() => follower.output().includes("SetPolicy"), follower.output.bind(follower));
    await follower.end("SIGKILL");
  });

  test("the policy is checked, changed and replaced", options, () => {
    run("reference/access.md", "tailrace acl check cert:billing read invoices/eu");
    for (const operations of ["view,", "view "])
      run("reference/access.md", `tailrace acl allow 'jwt:backend:*' ${operations}`);
    run("reference/access.md", "tailrace acl check jwt:backend:alice");
    run("reference/access.md", "tailrace acl remove cert:billing");
    shell.write("policy.json", policyOf("reference/access.md"));
    run("reference/access.md", "tailrace acl set");
    run("reference/access.md", "tailrace acl show");
    shell.write("policy.json", policyOf("reference/certificates.md"));
    run("reference/certificates.md", "tailrace acl set policy.json");
    run("reference/certificates.md", "tailrace acl remove anonymous");
  });

  test("a token is created, listed, checked and revoked", options, () => {
    const create = (page: string) => /tailrace_([0-9a-f]{16})_/.exec(run(page, "tailrace tokens create"))?.[1] ?? "";
    const ID = create("reference/access.md");
    assert.ok(run("reference/access.md", "tailrace tokens ls").includes(ID));
    run("reference/access.md", "tailrace acl check token:ID", { ID });
    run("reference/access.md", "tailrace tokens revoke", { ID });
    run("reference/security.md", "tailrace tokens revoke", { "4f1d0a83c2b95e67": create("reference/access.md") });
    assert.doesNotMatch(run("reference/access.md", "tailrace tokens ls"), /[0-9a-f]{16}/);
  });

  test("a web page reads with the token of an identity provider", options, async () => {
    const key = await signingKey("k1");
    shell.write("own-keys.json", keySetText(key.jwk));
    const keys = { [`${issuer}/.well-known/jwks.json`]: "own-keys.json" };
    await serve(shell.command("reference/identity-providers.md", `tailrace serve ${tlsFlags} --jwt-keys`, keys));
    run("reference/identity-providers.md", "tailrace acl allow role:reader");
    shell.sh("echo headline | tailrace append news/today");
    const claims = { iss: issuer, aud: "tailrace", sub: "bob", exp: Math.floor(Date.now() / 1000) + 600 };
    shell.env["TOKEN"] = await signToken(key, { ...claims, roles: ["reader"] });
    shell.write("own-token", await signToken(key, claims));
    assert.match(
      run("reference/identity-providers.md", "curl --cacert", { 8400: port }),
      new RegExp(`headline|${btoa("headline")}`),
    );
  });

  test("an operator who blocked all certificates gets back in with a token", options, async () => {
    const byToken = "env -u TAILRACE_CERT -u TAILRACE_KEY bash -c";
    shell.sh(`tailrace acl allow jwt:${issuer}:bob administer`);
    shell.sh(`${byToken} 'TAILRACE_TOKEN=$(cat own-token) tailrace acl block "cert:*"'`);
    await serve(`${shell.command("reference/access.md", "tailrace serve --jwt-keys", { ISSUER: issuer })} ${tlsFlags}`);
    shell.sh("! tailrace acl show");
    run("reference/access.md", "TAILRACE_TOKEN=", {
      "TAILRACE_TOKEN=": "unset TAILRACE_CERT TAILRACE_KEY; TAILRACE_TOKEN=",
    });
    shell.sh("tailrace acl show");
  });

  test("stolen certificates and tokens are blocked", options, () => {
    run("reference/security.md", "tailrace certs show certs/client-billing.crt");
    for (const subject of ["serial:1", "cert:", "jwt:"]) run("reference/security.md", `tailrace acl block ${subject}`);
    shell.sh(`! ${asBilling}`);
  });

  test("a node behind a proxy starts", options, async () => {
    await serve(
      shell.command("reference/proxies.md", "tailrace serve --tls-cert server.crt", { " server.": " certs/server." }),
    );
    assert.equal(await node?.end("SIGTERM"), 0);
  });

  test("a node with a push key starts", options, async () => {
    run("reference/security.md", "(umask 077; openssl rand");
    await serve(`${shell.command("reference/security.md", "tailrace serve --push-key")} ${tlsFlags}`);
    assert.equal(await node?.end("SIGTERM"), 0);
  });

  test("certificates are issued and renewed", options, () => {
    shell.sh("rm -r certs");
    run("reference/certificates.md", "tailrace certs init --host log.example.com");
    run("reference/certificates.md", "tailrace certs issue server fra2 --host log.example.com");
    run("reference/certificates.md", "tailrace certs issue peer fra2");
    run("reference/certificates.md", "tailrace certs issue peer '*'");
    run("reference/certificates.md", "tailrace certs issue client billing --role");
    const before = run("reference/certificates.md", "tailrace certs show certs/*");
    run("reference/certificates.md", "tailrace certs renew certs/server.crt certs/");
    assert.notEqual(run("reference/certificates.md", "tailrace certs show certs/*"), before);
  });

  test("every tailrace command in their blocks has run", options, () => {
    assert.deepEqual(
      shell.notRun(
        "reference/security.md",
        "reference/access.md",
        "reference/certificates.md",
        "reference/audit.md",
        "reference/proxies.md",
      ),
      [],
    );
  });
});

describe("the reference on a standalone node", () => {
  const shell = new PageShell();
  const run = shell.run.bind(shell);
  let node: ServerProcess;

  test("the file of variables passes the doctor, and starts a node", options, async () => {
    run("reference/production.md", "tailrace certs init");
    const variables = commandLinesOf("docs/reference/production.md").filter((line) => /^TAILRACE_\w+=\S+$/.test(line));
    const local = variables.join(" ").replaceAll("/etc/tailrace/", "").replace("[::]:8400", "127.0.0.1:0");
    const doctor = shell.command("reference/production.md", "tailrace doctor --data", { "/var/lib/tailrace": "data" });
    // Other findings depend on the machine.
    const findings = shell.sh(`env ${local} ${doctor}`, [0, 1]);
    for (const check of ["settings", "certificates", "data-folder"])
      assert.match(findings, new RegExp(`^ok +${check} `, "m"));

    node = shell.spawn(`env ${local} tailrace serve --data data`);
    const port = await portOf(node);
    callAsAdministrator(shell, port);
    await node.ready(`https://localhost:${port}`, shell.read("certs/ca.crt"));
  });

  test("a stream is configured, and its receipt verified", options, () => {
    for (const verb of ["create", "set", "describe"]) run("reference/settings.md", `tailrace streams ${verb} orders`);
    shell.write("today.log", "one\n");
    run("reference/data-folders.md", "tailrace append orders");
    run("reference/data-folders.md", "tailrace verify orders", {
      "http://127.0.0.1:8400": shell.env["TAILRACE_SERVER"] ?? "",
    });
    run("reference/data-folders.md", "tailrace verify orders --receipt newest.json", {
      "newest.json": "receipts",
      "81000000": "0",
    });
  });

  test("its data folder is examined", options, async () => {
    assert.equal(await node.end("SIGTERM"), 0);
    assert.match(run("reference/data-folders.md", "tailrace inspect DIR", { DIR: "data" }), /orders/);
    run("reference/data-folders.md", "tailrace verify DIR", { DIR: "data" });
    run("reference/data-folders.md", "tailrace repair DIR", { DIR: "data" });
  });

  test("a request with a traceparent reaches the collector", options, async () => {
    const collector = await KeyServer.start();
    collector.answer = (request, response) => void request.resume().on("end", () => response.end());
    const endpoint = { "http://collector:4318": new URL(collector.url).origin };
    const traced = shell.spawn(
      `${shell.command("reference/tracing.md", "tailrace serve --trace", endpoint)} --listen ${host(3)}:8400`,
    );
    await traced.ready(`http://${host(3)}:8400`);
    assert.match(run("reference/tracing.md", "curl -i", { "127.0.0.1": host(3) }), /^HTTP\/1.1 20/);
    await traced.end("SIGTERM");
    await collector.stop();
    assert.ok(collector.requests > 0);
  });

  test("every tailrace command in their blocks has run", options, () => {
    // test/cluster/recovery/page-commands.test.ts runs these.
    const isForClusters = /tracing\.md tailrace debug /;
    // test/cli/settings.test.ts compares the output of `config show`.
    const notRun = shell.notRun(
      "reference/production.md",
      "reference/settings.md",
      "reference/data-folders.md",
      "reference/tracing.md",
    );
    assert.deepEqual(
      notRun.filter((command) => !command.includes("config show") && !isForClusters.test(command)),
      [],
    );
  });
});

function portOf(node: ServerProcess): Promise<string> {
  return node.until("it listened", () => /https:\/\/[\w.]+:([1-9]\d*)/.exec(node.output())?.[1]);
}

function callAsAdministrator(shell: PageShell, port: string): void {
  Object.assign(shell.env, {
    TAILRACE_SERVER: `https://localhost:${port}`,
    TAILRACE_CA: "certs/ca.crt",
    TAILRACE_CERT: "certs/client-admin.crt",
    TAILRACE_KEY: "certs/client-admin.key",
  });
}

function policyOf(page: string): string {
  return /```json\n([^`]*"rules".*?)```/s.exec(read(`docs/${page}`))?.[1] ?? assert.fail(`${page} has no policy`);
}
