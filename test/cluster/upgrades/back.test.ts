/**
 * The features that rule out a downgrade, as docs/reference/upgrades.md lists them. Each test uses a feature, checks
 * `cluster status`, and starts the released version on the data folder. rolling.scaled.test.ts covers the cases that
 * need a cluster.
 */
import assert from "node:assert/strict";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { type Clock, systemClock } from "../../../src/host/clock.ts";
import { LocalStream } from "../../../src/stream/local-stream.ts";
import { TestAuthority } from "../../support/certificates.ts";
import { runCli } from "../../support/cli.ts";
import { openFolder, temporaryFolder } from "../../support/data-folder.ts";
import { type NodeProcess, startNode } from "../../support/node-process.ts";
import { needsRelease, unpackReleased } from "../../support/released.ts";
import { payloadOf, streamsOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";

const timeout = 120_000;
const dayMicros = 86_400e6;

describe("a downgrade", needsRelease(), () => {
  const [root, sources] = [temporaryFolder(), temporaryFolder()];
  const released = [process.execPath, path.join(sources, "src", "cli", "main.ts")];
  let startSecured: (data: string) => Promise<NodeProcess>;
  let asAdministrator: readonly string[];

  before(async () => {
    unpackReleased(sources);
    const authority = await TestAuthority.create(root);
    const { cert, key } = await authority.server();
    const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
    const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca];
    startSecured = (data) => startNode({ data, args, ca: authority.pem });
    asAdministrator = ["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key];
  });

  test("is possible after cursors, groups and the audit were used, and they survive it", { timeout }, async () => {
    const data = path.join(root, "consumers");
    let node = await startSecured(data);
    await run(node, ["append", "orders"], "a\nb\n");
    await run(node, ["cursors", "set", "orders", "billing", "1"]);
    await run(node, ["groups", "set", "orders", "packers", "--lease", "1m"]);
    await run(node, ["streams", "create", "audited"]);
    await until(async () =>
      (await runCli(node.url, ["read", "_audit", ...asAdministrator])).stdout.includes("audited"),
    );
    assert.match(await run(node, ["cluster", "status"]), /\n\ndowngrade to 0\.1\.0: possible\n$/);
    assert.deepEqual(await downgradeAt(node), { version: "0.1.0", isPossible: true, blockedBy: [] });
    await stop(node);

    const old = await startNode({ data, program: released });
    await run(old, ["append", "orders"], "c\n");
    assert.equal(await run(old, ["read", "orders"]), "a\nb\nc\n");
    assert.equal(await downgradeAt(old), undefined);
    await stop(old);

    node = await startSecured(data);
    assert.match(await run(node, ["cursors", "show", "orders", "billing", "--json"]), /"offset":1,/);
    assert.match(await run(node, ["groups", "ls"]), /packers/);
    assert.match(await run(node, ["read", "_audit"]), /audited/);
    await stop(node);
  });

  test("is possible after a standalone node has dropped old records of _meta", { timeout }, async () => {
    const data = path.join(root, "trimmed");
    await writeTrimmedMeta(data);
    const old = await startNode({ data, program: released });
    await run(old, ["append", "new"], "b\n");
    assert.deepEqual([await run(old, ["read", "kept"]), await run(old, ["read", "new"])], ["a\n", "b\n"]);
    await stop(old);
  });

  test("is not possible after an access policy was set", { timeout }, async () => {
    await assertBlocked(["policy"], "an access policy was set", async (node) => {
      await run(node, ["acl", "allow", "anonymous", "observe"]);
      await run(node, ["acl", "remove", "anonymous"]);
    });
  });

  test("is not possible after an access token was created, even if it was revoked", { timeout }, async () => {
    const why = "an access token was created, and an access token was bound to its creator's key";
    await assertBlocked(["tokens", "token_signers"], why, async (node) => {
      const { id } = JSON.parse(await run(node, ["tokens", "create", "--allow", "read", "--streams", "*", "--json"]));
      await run(node, ["tokens", "revoke", id]);
    });
  });

  async function assertBlocked(
    blockedBy: readonly string[],
    why: string,
    use: (node: NodeProcess) => Promise<void>,
  ): Promise<void> {
    const data = path.join(root, blockedBy.join("-"));
    const node = await startSecured(data);
    await run(node, ["append", "orders"], "a\n");
    await use(node);
    const status = await run(node, ["cluster", "status"]);
    assert.ok(status.endsWith(`\ndowngrade to 0.1.0: not possible, because ${why}\n`), status);
    await stop(node);
    await assert.rejects(startNode({ data, program: released }), /Cannot read the catalogue of streams in _meta/);
    // The failed downgrade has changed nothing.
    const again = await startSecured(data);
    assert.equal(await run(again, ["read", "orders"]), "a\n");
    assert.deepEqual(await downgradeAt(again), { version: "0.1.0", isPossible: false, blockedBy });
    await stop(again);
  }

  async function downgradeAt(node: NodeProcess): Promise<unknown> {
    return JSON.parse(await run(node, ["cluster", "status", "--json"])).downgrade;
  }

  async function run({ url }: NodeProcess, args: readonly string[], input = ""): Promise<string> {
    const credentials = url.startsWith("https:") ? asAdministrator : [];
    const { code, stdout, stderr } = await runCli(url, [...args, ...credentials], Buffer.from(input));
    assert.equal(code, 0, stderr);
    return stdout.toString();
  }
});

async function stop(node: NodeProcess): Promise<void> {
  assert.equal(await node.end("SIGTERM"), 0, node.output());
}

/** A segment of `_meta` ends after a week, so this runs the node's streams with a clock that skips weeks. */
async function writeTrimmedMeta(data: string): Promise<void> {
  let agoMicros = 100 * dayMicros;
  const clock: Clock = { ...systemClock, nowMicros: () => systemClock.nowMicros() - agoMicros };
  const folder = await openFolder(data, undefined, clock);
  const streams = await streamsOf(folder, { clock });
  await (await streams.getForAppend("kept")).append(payloadOf("a"));
  for (; agoMicros > 0; agoMicros -= 10 * dayMicros) {
    await streams.create("passing", {});
    await streams.delete("passing");
  }
  const meta = streams.get("_meta");
  assert.ok(meta instanceof LocalStream);
  await until(async () => {
    if (meta.isRetentionDue(clock.nowMicros())) await meta.retain(clock.nowMicros());
    return (folder.log(meta.id)?.segmentSizes()[0]?.firstIndex ?? 0) > 0;
  });
  streams.stop();
  await folder.close();
}
