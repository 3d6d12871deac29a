/** The chart's `extraCa` sets NODE_EXTRA_CA_CERTS. Its authorities must not become authorities of clients or nodes. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { getSecurely, TestAuthority } from "../../support/certificates.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { ServerProcess, startNode } from "../../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../../support/runtimes.ts";
import { unless } from "../../support/skip.ts";

before(() => compileForNode());
after(removeCompiled);

for (const { runtime, program } of runtimePrograms) {
  const options = { timeout: 120_000, ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno") };
  test(`on ${runtime}, an extra authority is not trusted where authorities are named`, options, async () => {
    const folder = temporaryFolder();
    const own = await TestAuthority.create(path.join(folder, "own"));
    const extra = await TestAuthority.create(path.join(folder, "extra"));
    const server = await own.server();
    const args = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", own.ca];
    const trusting = ({ ca }: TestAuthority) => ["env", `NODE_EXTRA_CA_CERTS=${ca}`];
    const data = path.join(folder, "data");
    const node = await startNode({ data, program, args, ca: own.pem, wrapper: trusting(extra) });
    const statusWith = async (authority: TestAuthority) => {
      const { cert, key } = await authority.client("billing");
      const tls = { ca: own.pem, cert: fs.readFileSync(cert), key: fs.readFileSync(key) };
      return (await getSecurely(`${node.url}/version`, tls)).status;
    };
    const statuses = [await statusWith(own), await statusWith(extra)];
    // Nodes call each other with the HTTP/2 client of the command line.
    const list = ["streams", "ls", "--server", node.url, "--ca", extra.ca];
    const caller = new ServerProcess([...trusting(own), ...program, ...list]);
    await caller.ended;
    await node.end("SIGKILL");
    assert.deepEqual(statuses, [403, 401]);
    assert.match(caller.output(), /has a certificate that is not trusted here/);
  });
}
