/**
 * The steps of "A stolen key" in docs/reference/security.md end what a thief has set up, also under the previous
 * release.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import {
  ask,
  audience,
  bearer,
  type Credential,
  Credentials,
  issuer,
  storePolicy,
} from "../protocols/support/secured-node.ts";
import { runCli } from "../support/cli.ts";
import { keySetText } from "../support/key-server.ts";
import { startNode } from "../support/node-process.ts";
import { needsRelease, secondReleasedCommit } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const options = {
  timeout: 120_000,
  ...needsRelease(secondReleasedCommit),
};

test("routes stop with their setter's key, and those without a known key are marked", options, async () => {
  const folder = temporaryFolder();
  const data = path.join(folder, "data");
  const known = await Credentials.create(folder);
  const { server, authority } = known;
  const allow = ["configure", "read", "append"] as const;
  await storePolicy(data, { roles: new Map(), rules: [{ subject: "*", allow, streams: ["*"] }] }, ["s", "dead"]);
  const args = [
    ...["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca],
    ...["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience],
  ];
  const start = { data, args, ca: authority.pem };
  let node = await startNode({ ...start, program: releasedProgram(secondReleasedCommit) });
  const rpc = async (name: string, message: object, credential: Credential) => {
    const request = { method: "POST", path: `/tailrace.v1.${name}`, type: "application/json" };
    const { status, body } = await ask(node.url, { ...request, body: JSON.stringify(message) }, credential);
    return { status, ...JSON.parse(body) };
  };
  const route = async (group: string, credential: Credential) => {
    const settings = { stream: "s", group, deadLetterStream: "dead", deliveriesMax: 1 };
    assert.equal((await rpc("ConsumerService/SetGroup", settings, credential)).status, 200);
  };
  const admin = authority.write("admin", await authority.make({ kind: "client", name: "a", roles: ["admin"] }));
  const run = async (...command: readonly string[]) => {
    const flags = ["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key];
    const { code, stdout, stderr } = await runCli(node.url, [...command, ...flags]);
    assert.equal(code, 0, stderr);
    return stdout.toString();
  };
  /** The name and the last column of each group. */
  const routes = async () => {
    const rows = (await run("groups", "ls")).trim().split("\n").slice(1);
    return Object.fromEntries(rows.map((row) => row.split(/ {2,}/)).map((cells) => [cells[1], cells.at(-1)]));
  };
  const [thief, owner] = [await known.token("thief"), await known.certificate("owner")];
  const { token } = await rpc("AccessService/CreateToken", { allow, streams: ["*"] }, thief);
  const oldToken = bearer(known.none, token);
  await rpc("LogService/Append", { stream: "s", records: [{ value: "AA==" }] }, owner);
  await route("old", thief);
  await route("owned", owner);
  await node.end("SIGTERM");

  node = await startNode(start);
  await route("by-jwt", thief);
  await route("by-old-token", oldToken);
  const [working, stopped] = ["dead after 1", "dead stopped: set it again with --take-over"];
  const marked = "dead after 1, setter unknown: set it again";
  assert.deepEqual(await routes(), { "by-jwt": working, "by-old-token": marked, old: marked, owned: marked });
  assert.equal(JSON.parse(await run("groups", "show", "s", "old", "--json")).deadLettersSetterUnknown, true);

  fs.writeFileSync(known.keySet, keySetText(known.rsaKey.jwk));
  await until(async () => (await rpc("LogService/Read", { stream: "s" }, thief)).status === 401);
  await run("tokens", "revoke", "--all");
  await run("groups", "set", "s", "old", "--dead-letters", "");
  await run("groups", "set", "s", "owned", "--dead-letters", "dead");
  assert.deepEqual(await routes(), { "by-jwt": stopped, "by-old-token": stopped, old: "-", owned: working });
  assert.equal((await rpc("LogService/Read", { stream: "s" }, oldToken)).status, 401);
  const moves = [];
  for (const group of ["by-jwt", "by-old-token", "old", "owned"]) {
    const receive = () => rpc("ConsumerService/ReceiveRecords", { stream: "s", group }, owner);
    const { leaseId } = await receive();
    await rpc("ConsumerService/ReleaseRecords", { stream: "s", group, leaseId, offsets: ["0"] }, owner);
    if ((await receive()).records === undefined) moves.push(group);
  }
  assert.deepEqual(moves, ["owned"]);
  await node.end("SIGKILL");
});
