/**
 * Nodes that other machines can reach, without TLS or authentication: they start, and warn unless an --insecure flag
 * confirms it.
 */
import assert from "node:assert/strict";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { needsIsolation } from "../support/skip.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
let count = 0;

interface Started {
  readonly node: ServerProcess;
  /** The node's URL on loopback. */
  readonly url: string;
  /** The kinds of exposure that its log warned of. */
  readonly warnings: readonly string[];
}

async function startOpen(args: readonly string[]): Promise<Started> {
  const data = path.join(folder, `data-${++count}`);
  const node = new ServerProcess([...cliCommand, "serve", "--data", data, "--listen", "0.0.0.0:0", ...args]);
  const [, scheme, port] = await node.until("it was ready", () => {
    return /Ready at (https?):\/\/[\d.]+:(\d+)/.exec(node.output()) ?? undefined;
  });
  const warnings = [...node.output().matchAll(/"notice":"(\w+)"/g)].map(([, exposure = ""]) => exposure);
  return { node, url: `${scheme}://127.0.0.1:${port}`, warnings };
}

describe("a node that other machines can reach", needsIsolation(), () => {
  let secured: readonly string[] = [];
  before(async () => {
    const authority = await TestAuthority.create(path.join(folder, "certs"));
    const { cert, key } = await authority.server();
    secured = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca];
  });

  const cases: readonly { name: string; args: () => readonly string[]; warnings: readonly string[] }[] = [
    { name: "doesn't warn if it has TLS and authenticates callers", args: () => secured, warnings: [] },
    {
      name: "warns that TLS is optional",
      args: () => [...secured, "--tls-mode", "optional"],
      warnings: ["clients_tls_optional"],
    },
    {
      name: "warns only of missing authentication, if proxies terminate TLS",
      args: () => ["--trusted-proxies", "127.0.0.2"],
      warnings: ["clients_without_authentication"],
    },
    {
      name: "warns of missing authentication, if it listens on loopback behind a proxy",
      args: () => ["--listen", "127.0.0.1:0", "--trusted-proxies", "127.0.0.1"],
      warnings: ["clients_without_authentication"],
    },
    {
      name: "warns that anyone can act as a peer",
      args: () => ["--insecure-no-tls", "--peer-listen", "0.0.0.0:0"],
      warnings: ["clients_without_authentication", "peers_without_certificates"],
    },
    {
      name: "doesn't warn of exposures that --insecure flags confirm",
      args: () => ["--insecure-no-tls", "--insecure-no-authentication", "--peer-listen", "0.0.0.0:0"],
      warnings: [],
    },
  ];
  for (const { name, args, warnings } of cases) {
    test(name, { timeout }, async () => {
      const started = await startOpen(args());
      assert.equal(await started.node.end("SIGTERM"), 0);
      assert.deepEqual(started.warnings, warnings);
    });
  }

  test("warns in its log, in a metric and in `cluster status`, which still exits with 0", { timeout }, async () => {
    const { node, url, warnings } = await startOpen([]);
    assert.deepEqual(warnings, ["clients_without_tls", "clients_without_authentication"]);
    const { code, stdout } = await runCli(url, ["cluster", "status"]);
    assert.equal(code, 0);
    const [, ...findings] = stdout.toString().split("\n\n", 1)[0]?.split("\n") ?? [];
    assert.equal(findings.length, 2);
    assert.match(
      findings[0] ?? "",
      /^warning: On node \w+, clients connect without TLS.* "tailrace certs init".*-no-tls\.$/,
    );
    assert.match(findings[1] ?? "", /^warning: On node \w+, anyone .* "tailrace certs init".*-no-authentication\.$/);
    const metrics = await (await fetch(`${url}/metrics`)).text();
    assert.match(metrics, /^tailrace_exposures 2$/m);
    await node.end("SIGTERM");
  });
});
