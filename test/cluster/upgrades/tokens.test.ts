/** Access tokens beside the release that doesn't record which key vouches for their creators. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { getSecurely, TestAuthority } from "../../support/certificates.ts";
import { runCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import { type ClusterNode, mutualTls } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand } from "../../support/node-process.ts";
import { needsRelease, secondReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";

test("earlier tokens survive the upgrade, and the recipe for a stolen ca.key ends all tokens", {
  ...needsRelease(secondReleasedCommit),
  timeout: 300_000,
}, async () => {
  const folder = temporaryFolder();
  const released = releasedProgram(secondReleasedCommit);
  let authority = await TestAuthority.create(path.join(folder, "stolen"));
  const run = async ({ url }: ClusterNode, ...args: readonly string[]) => {
    const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
    const { code, stdout, stderr } = await runCli(url, [
      ...args,
      ...["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key],
    ]);
    assert.equal(code, 0, stderr);
    return stdout.toString().trim();
  };
  const tokens: string[] = [];
  const createAt = async (node: ClusterNode) => tokens.push(await run(node, "tokens", "create", "--allow", "observe"));
  const assertStatuses = async ({ url }: ClusterNode, expected: readonly number[]) => {
    const statusOf = async (token: string) => {
      const options = { ca: authority.pem, headers: { authorization: `Bearer ${token}` } };
      return (await getSecurely(`${url}/metrics`, options)).status;
    };
    let statuses: number[] = [];
    await until(async () => {
      statuses = await Promise.all(tokens.map(statusOf));
      return !statuses.includes(503);
    });
    assert.deepEqual(statuses, expected);
  };

  await using cluster = await startCluster({ nodes: [{ program: released }, "b"], tls: authority });
  const [first, second] = [cluster.node("a"), cluster.node("b")];
  await until(async () => !/suspect|dead/.test(await run(second, "cluster", "members")));
  await createAt(first);
  await createAt(second);
  for (const node of [first, second]) await assertStatuses(node, [200, 200]);

  await first.restart({ program: cliCommand });
  await until(async () => {
    tokens.length = 2;
    await createAt(first);
    return (await run(first, "cluster", "status", "--json")).includes("token_signers");
  });
  for (const node of [first, second]) await assertStatuses(node, [200, 200, 200]);

  await cluster.end("SIGKILL");
  authority = await TestAuthority.create(path.join(folder, "new"));
  for (const node of cluster.nodes) node.start(await mutualTls(authority, node));
  await cluster.ready();
  for (const node of [first, second]) await assertStatuses(node, [200, 200, 401]);
  await run(first, "tokens", "revoke", "--all");
  await assertStatuses(first, [401, 401, 401]);
});
