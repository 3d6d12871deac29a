/** `tailrace tokens` against a real node that authenticates callers only by certificates. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import { cliCommand, type NodeProcess, startNode } from "../support/node-process.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const lifetimeMs = 600_000;
let authority: TestAuthority;
let node: NodeProcess;

interface Result {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs a command as the holder of a certificate, or with a token. */
async function run(by: { name: string } | { token: string }, args: readonly string[], input?: string): Promise<Result> {
  const files =
    "name" in by ? ["--cert", path.join(folder, `${by.name}.crt`), "--key", path.join(folder, `${by.name}.key`)] : [];
  const program = "token" in by ? ["env", `TAILRACE_TOKEN=${by.token}`, ...cliCommand] : cliCommand;
  const bytes = input === undefined ? undefined : new TextEncoder().encode(input);
  const { code, stdout, stderr } = await runCli(node.url, [...args, "--ca", authority.ca, ...files], bytes, program);
  return { code, stdout: stdout.toString(), stderr };
}

const admin = { name: "admin" };
const billing = { name: "billing" };

before(
  async () => {
    authority = await TestAuthority.create(folder);
    const { cert, key } = await authority.server();
    const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca];
    node = await startNode({ data: path.join(folder, "data"), args, ca: authority.pem });
    authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
    authority.write(
      "billing",
      await authority.make({ kind: "client", name: "billing", roles: [] }, "valid", lifetimeMs),
    );
    for (const name of ["orders/eu", "news"]) {
      assert.equal((await run(admin, ["append", name], "hello\n")).code, 0, node.output());
    }
  },
  { timeout },
);
after(async () => {
  await node.end("SIGTERM");
});

test("a token reads what it was created for, until it is revoked", { timeout }, async () => {
  const created = await run(admin, [
    "tokens",
    "create",
    "--streams",
    "orders/*",
    "--allow",
    "read",
    "--expires",
    "15m",
  ]);
  assert.equal(created.code, 0, created.stderr);
  assert.match(created.stdout, /^tailrace_[0-9a-f]{16}_[0-9a-f]{48}\n$/);
  const token = created.stdout.trim();
  const id = token.split("_")[1] ?? "";
  assert.match(
    created.stderr,
    new RegExp(`^tailrace: keep this token, which is shown only once: .* Its id is ${id}\\.\\n$`),
  );

  assert.deepEqual(await run({ token }, ["read", "orders/eu"]), { code: 0, stdout: "hello\n", stderr: "" });
  const denied = await run({ token }, ["read", "news"]);
  assert.equal(denied.code, 1);
  assert.match(denied.stderr, new RegExp(`the access token "token:${id}" was not created for this operation`));
  assert.match(denied.stderr, /another one with ("view" or )?"read"/);

  const listed = await run(admin, ["tokens", "ls"]);
  const [head = "", row = ""] = listed.stdout.split("\n");
  assert.deepEqual(head.split(/ {2,}/), ["ID", "EXPIRES", "CREATOR", "ALLOW", "STREAMS"]);
  assert.deepEqual(row.split(/ {2,}/).toSpliced(1, 1), [id, "cert:admin", "read", "orders/*"]);
  assert.doesNotMatch(listed.stdout, new RegExp(token.slice(-48)));

  assert.deepEqual(await run(admin, ["tokens", "revoke", id]), { code: 0, stdout: `revoked ${id}\n`, stderr: "" });
  const revoked = await run({ token }, ["read", "orders/eu"]);
  assert.equal(revoked.code, 1);
  assert.match(revoked.stderr, /the access token was revoked, has expired, or belongs to another cluster\./);
  assert.match((await run(admin, ["tokens", "revoke", id])).stderr, new RegExp(`there is no access token "${id}"`));
  assert.doesNotMatch(node.output(), new RegExp(token.slice(-48)));
});

test("a whole token that is pasted as an argument is not printed", { timeout }, async () => {
  const create = async () =>
    (await run(admin, ["tokens", "create", "--allow", "read", "--streams", "news"])).stdout.trim();
  const token = await create();
  const secret = new RegExp(token.slice(-48, -20));
  const id = token.split("_")[1] ?? "";
  assert.equal((await run(admin, ["acl", "allow", "cert:other", "read", "news"])).code, 0);
  const commands: readonly { args: readonly string[]; says: RegExp }[] = [
    { args: ["acl", "block", token], says: new RegExp(`"token:${id}"`) },
    { args: ["acl", "show"], says: new RegExp(`"token:${id}"`) },
    { args: ["acl", "unblock", `token:${token}`], says: new RegExp(`"token:${id}"`) },
    { args: ["acl", "allow", `token:${token}`, "read", "open"], says: new RegExp(`"token:${id}"`) },
    { args: ["acl", "check", token, "read", "open"], says: /^denied: / },
    { args: ["acl", "check", "cert:other", "read", token], says: new RegExp(`^denied: .*tailrace_${id}_…`) },
    { args: ["acl", "check", "cert:other", token, "news"], says: /is not an operation/ },
    { args: ["append", token], says: /"tailrace_\w+_…" is a token, not the name of a stream\. .* TAILRACE_TOKEN/ },
    { args: ["streams", "ls"], says: / NAME\n.* news\n.* orders\/eu\n$/ },
    { args: ["read", token], says: new RegExp(`tailrace_${id}_…`) },
    { args: ["streams", "ls", "--token-file", token], says: new RegExp(`tailrace_${id}_…`) },
    { args: [token], says: /unknown command/ },
    { args: ["tokens", "revoke", token, "--json"], says: new RegExp(`^{"id":"${id}"}\n$`) },
    { args: ["tokens", "revoke", token], says: new RegExp(`there is no access token "${id}"`) },
    { args: ["tokens", "revoke", ` ${token}`], says: /there is no access token/ },
  ];
  for (const { args, says } of commands) {
    const { stdout, stderr } = await run(admin, args, "a record\n");
    assert.match(stdout + stderr, says, args.join(" "));
    assert.doesNotMatch(stdout + stderr, secret, args.join(" "));
  }
  assert.equal((await run({ token }, ["read", "news"])).code, 1);
  assert.doesNotMatch(node.output(), secret);
});

test("a token has at most the permissions and the lifetime of the certificate that created it", {
  timeout,
}, async () => {
  const create = ["tokens", "create", "--streams", "orders/*,news", "--allow", "read,append"];
  const denied = await run(billing, create);
  assert.deepEqual([denied.code, denied.stdout], [1, ""]);
  assert.match(
    denied.stderr,
    /"cert:billing" lacks these permissions: read "orders\/\*", read "news", append "orders\/\*"/,
  );
  assert.equal((await run(admin, ["acl", "allow", "cert:billing", "read,append", "orders/*", "news"])).code, 0);
  const { code, stdout, stderr } = await run(billing, [...create, "--json"]);
  assert.equal(code, 0, stderr);
  const { expires, created, creator } = JSON.parse(stdout);
  assert.equal(creator, "cert:billing");
  assert.ok(Date.parse(expires) - Date.parse(created) <= lifetimeMs);
  const shorter = "it expires at \\S+, earlier than requested, because your own credential expires then\\.";
  assert.match(stderr, new RegExp(`^tailrace: ${shorter}\\n$`));
  const printed = await run(billing, create);
  const id = printed.stdout.split("_")[1];
  const once = `keep this token, which is shown only once: ${shorter} Its id is ${id}\\.`;
  assert.match(printed.stderr, new RegExp(`^tailrace: ${once}\\n$`));
});

test("the list says which tokens are rejected because their creator is blocked", { timeout }, async () => {
  assert.equal((await run(admin, ["acl", "allow", "cert:billing", "read", "news"])).code, 0);
  const create = ["tokens", "create", "--streams", "news", "--allow", "read"];
  const [own, others] = [(await run(admin, create)).stdout.trim(), (await run(billing, create)).stdout.trim()];
  assert.equal((await run(admin, ["acl", "block", "cert:billing"])).code, 0);
  assert.match((await run({ token: others }, ["read", "news"])).stderr, /the access policy blocks/);
  const rows = (await run(admin, ["tokens", "ls"])).stdout.split("\n").map((row) => row.split(/ {2,}/));
  assert.equal(rows[0]?.at(-1), "BLOCKED");
  const rowOf = (token: string) => rows.find(([id]) => id === token.split("_")[1])?.slice(2);
  assert.deepEqual(rowOf(own), ["cert:admin", "read", "news"]);
  assert.deepEqual(rowOf(others), ["cert:billing", "read", "news", "cert:billing"]);
  const listed = (await run(admin, ["tokens", "ls", "--json"])).stdout.trim().split("\n");
  const blocked = listed.map((line) => JSON.parse(line)).filter((token) => "blocked" in token);
  assert.ok(blocked.length > 0 && blocked.every((token) => token.creator === token.blocked));
});

test("a token's lifetime can't be zero or unlimited", { timeout }, async () => {
  for (const expires of ["0s", "36501d"]) {
    const create = ["tokens", "create", "--streams", "news", "--allow", "read", "--expires", expires];
    const { code, stdout, stderr } = await run(admin, create);
    assert.deepEqual([code, stdout], [2, ""]);
    assert.match(stderr, /argument '\d+[sd]' is invalid\. Give a lifetime from 1s to 36500d\./);
  }
});
