/** Access tokens beside the release that doesn't record which key vouches for their creators. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { getSecurely, TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { cliCommand, type NodeProcess, startNode } from "../support/node-process.ts";
import { hasReleased, secondReleasedCommit, unpackReleased } from "../support/released.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

test("earlier tokens survive the upgrade, and the recipe for a stolen ca.key ends all tokens", {
  ...unless(hasReleased(secondReleasedCommit), `this clone does not have commit ${secondReleasedCommit}`),
  timeout: 300_000,
}, async () => {
  const [folder, sources] = [temporaryFolder(), temporaryFolder()];
  unpackReleased(sources, secondReleasedCommit);
  const released = [process.execPath, path.join(sources, "src", "cli", "main.ts")];
  const ports = await freePorts("127.0.0.1", 2);
  let authority = await TestAuthority.create(path.join(folder, "stolen"));
  const start = async (at: number, program: readonly string[] = cliCommand) => {
    const [id, { ca, pem }] = [`n${at}`, authority];
    const [server, peer] = [await authority.server(id), await authority.peer(id)];
    const args = [
      ...["--node-id", id, "--peer-listen", `127.0.0.1:${ports[at]}`, "--bootstrap-expect", "2"],
      ...["--seeds", ports.map((port) => `127.0.0.1:${port}`).join(",")],
      ...["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", ca],
      ...["--peer-cert", peer.cert, "--peer-key", peer.key, "--peer-ca", ca],
    ];
    return await startNode({ data: path.join(folder, id), args, program, ca: pem });
  };
  const run = async ({ url }: NodeProcess, ...args: readonly string[]) => {
    const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
    const { code, stdout, stderr } = await runCli(url, [
      ...args,
      ...["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key],
    ]);
    assert.equal(code, 0, stderr);
    return stdout.toString().trim();
  };
  const tokens: string[] = [];
  const createAt = async (node: NodeProcess) => tokens.push(await run(node, "tokens", "create", "--allow", "observe"));
  const assertStatuses = async ({ url }: NodeProcess, expected: readonly number[]) => {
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

  let [first, second] = await Promise.all([start(0, released), start(1)]);
  await until(async () => !/suspect|dead/.test(await run(second, "cluster", "members")));
  await createAt(first);
  await createAt(second);
  for (const node of [first, second]) await assertStatuses(node, [200, 200]);

  await first.end("SIGTERM");
  first = await start(0);
  await until(async () => {
    tokens.length = 2;
    await createAt(first);
    return (await run(first, "cluster", "status", "--json")).includes("token_signers");
  });
  for (const node of [first, second]) await assertStatuses(node, [200, 200, 200]);

  await Promise.all([first.end("SIGKILL"), second.end("SIGKILL")]);
  authority = await TestAuthority.create(path.join(folder, "new"));
  [first, second] = await Promise.all([start(0), start(1)]);
  for (const node of [first, second]) await assertStatuses(node, [200, 200, 401]);
  await run(first, "tokens", "revoke", "--all");
  await assertStatuses(first, [401, 401, 401]);
  await Promise.all([first.end("SIGKILL"), second.end("SIGKILL")]);
});
