/** `tailrace acl` against a real node. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { runCli } from "../support/cli.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const data = path.join(folder, "data");
let node: NodeProcess | undefined;

interface Result {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs `tailrace acl ARGS`. */
async function acl(args: readonly string[], input?: string): Promise<Result> {
  const bytes = input === undefined ? undefined : new TextEncoder().encode(input);
  const { code, stdout, stderr } = await runCli(present(node, "it has started").url, ["acl", ...args], bytes);
  return { code, stdout: stdout.toString(), stderr };
}

function succeeds(...lines: readonly string[]): Result {
  return { code: 0, stdout: lines.map((line) => `${line}\n`).join(""), stderr: "" };
}

before(
  async () => {
    node = await startNode({ data });
  },
  { timeout },
);
after(async () => {
  await node?.end("SIGTERM");
});

test("there is no policy at first", { timeout }, async () => {
  const shown = await acl(["show"]);
  assert.deepEqual([shown.code, shown.stdout], [0, ""]);
  assert.match(shown.stderr, /^tailrace: there is no access policy yet/);
  assert.deepEqual(await acl(["show", "--json"]), succeeds('{"version":0,"policy":null}'));
  const checked = await acl(["check", "cert:a", "read", "orders"]);
  assert.equal(checked.code, 1);
  assert.match(checked.stderr, /there is no access policy/);
});

test("a policy that locks out its author is rejected", { timeout }, async () => {
  const { code, stderr } = await acl(["allow", "cert:a", "read", "orders"]);
  assert.equal(code, 1);
  assert.match(
    stderr,
    /it would not allow the caller, "anonymous", to change the policy again\. Connect with an administrator's/,
  );
  assert.deepEqual(await acl(["allow", "anonymous", "administer"]), {
    ...succeeds('+ { "subject": "anonymous", "allow": ["administer"] }', "the access policy has version 1"),
    stderr:
      "tailrace: Everybody who can reach a node, even without a credential, may change this access policy. " +
      'If this is not intended, run "tailrace acl remove anonymous administer".\n',
  });
});

test("allow and remove print what changed", { timeout }, async () => {
  assert.deepEqual(
    await acl(["allow", "cert:a", "append,read", "orders/*"]),
    succeeds(
      '+ { "subject": "cert:a", "allow": ["append", "read"], "streams": ["orders/*"] }',
      "the access policy has version 2",
    ),
  );
  assert.deepEqual(
    await acl(["allow", "cert:a", "read", "orders/*"]),
    succeeds("nothing changed: the access policy has version 2"),
  );
  assert.deepEqual(await acl(["allow", "role:ops", "observe"]), {
    ...succeeds('+ { "subject": "role:ops", "allow": ["observe"] }', "the access policy has version 3"),
    stderr: "tailrace: The policy lists no members of role:ops. Only a certificate or JWT can grant this role.\n",
  });
  assert.deepEqual(
    await acl(["remove", "cert:a", "append"]),
    succeeds(
      '- { "subject": "cert:a", "allow": ["append", "read"], "streams": ["orders/*"] }',
      '+ { "subject": "cert:a", "allow": ["read"], "streams": ["orders/*"] }',
      "the access policy has version 4",
    ),
  );
});

test("check explains the decision", { timeout }, async () => {
  assert.deepEqual(
    await acl(["check", "cert:a", "read", "orders/eu"]),
    succeeds('allowed: rules[1] allows "cert:a" to read "orders/*"'),
  );
  assert.deepEqual(
    await acl(["check", "jwt:i:s", "observe", "--role", "ops", "--json"]),
    succeeds(
      '{"allowed":true,"why":"rules[2] allows \\"role:ops\\" to observe the cluster","rule":2,"policyVersion":4}',
    ),
  );
  assert.deepEqual(await acl(["check", "cert:a", "append", "orders/eu"]), {
    code: 1,
    stdout: 'denied: No rule allows "cert:a" to append "orders/eu". Rules for this subject: rules[1]\n',
    stderr:
      "tailrace: a certificate with the role admin may do everything. If this certificate has that role, add --role admin.\n",
  });
  assert.deepEqual(
    await acl(["check", "cert:a", "append", "orders/eu", "--role", "admin"]),
    succeeds('allowed: "cert:a" is an administrator, who may do everything'),
  );
});

test("block and unblock override the rules", { timeout }, async () => {
  assert.deepEqual(
    await acl(["block", "serial:0A:1B"]),
    succeeds('+ "blocked": "serial:a1b"', "the access policy has version 5"),
  );
  assert.deepEqual(await acl(["check", "cert:a", "read", "orders/eu", "--serial", "0A1B"]), {
    code: 1,
    stdout: 'denied: The policy blocks "serial:a1b", whatever its rules allow\n',
    stderr: "",
  });
  assert.deepEqual(
    await acl(["unblock", "serial:0a1b"]),
    succeeds('- "blocked": "serial:a1b"', "the access policy has version 6"),
  );
});

test("the output of show can be edited and set, unless the policy changed in between", { timeout }, async () => {
  const { stdout } = await acl(["show"]);
  const file = path.join(folder, "policy.json");
  fs.writeFileSync(file, stdout.replace("cert:a", "cert:b"));
  assert.deepEqual(await acl(["set", file, "--expect-version", "5"]), {
    code: 1,
    stdout: "",
    stderr:
      "tailrace: Cannot set the access policy: its version is 6, not 5. Read the current policy, then send the change again with the expected version 6.\n",
  });
  const changed = await acl(["set", file, "--expect-version", "6"]);
  assert.equal(changed.stdout.split("\n").at(-2), "the access policy has version 7");
  assert.equal((await acl(["show"])).stdout, fs.readFileSync(file, "utf8"));
  const back = await acl(["set", "-", "--json"], stdout);
  assert.deepEqual(JSON.parse(back.stdout), { version: 8, policy: JSON.parse(stdout) });
});

test("the policy survives a restart", { timeout }, async () => {
  const before = await acl(["show", "--json"]);
  await node?.end("SIGKILL");
  node = await startNode({ data });
  assert.deepEqual(await acl(["show", "--json"]), before);
});

const mistakes = [
  { args: ["set", "-"], input: "{", says: /^tailrace: Invalid policy: it is not JSON/ },
  {
    args: ["set", "-"],
    input: '{"rules":[{"subject":"cert:a","allow":["write"],"streams":["a"]}]}',
    says: /^tailrace: Invalid rules\[0\]\.allow\[0\]: "write" is not an operation\. Use append, view, read/,
  },
  { args: ["set", "-"], input: `"${"x".repeat(600_000)}"`, says: /^tailrace: standard input is too long/ },
  { args: ["set", "missing.json"], says: /^tailrace: cannot read missing\.json/ },
  { args: ["allow", "alice", "read", "a"], says: /^tailrace: Invalid rules\[3\]\.subject: "alice" is not a subject/ },
  { args: ["allow", "cert:c", "write", "a"], says: /^tailrace: Invalid operation: "write"/ },
  { args: ["allow", "cert:c", "read"], code: 2, says: /^tailrace: name the streams that cert:c may read/ },
  { args: ["block", "billing"], says: /^tailrace: Invalid caller: "billing" is not a subject/ },
  { args: ["block", "anonymous"], says: /it would block the caller, "anonymous"/ },
  { args: ["unblock", "cert:z"], says: /^tailrace: cert:z is not blocked/ },
  { args: ["remove", "cert:z"], says: /^tailrace: no rule for cert:z/ },
  { args: ["check", "role:ops", "observe"], says: /^tailrace: Invalid subject: "role:ops" is not a valid caller name/ },
  { args: ["check", "cert:a", "observe", "orders"], says: /^tailrace: Invalid stream: observe applies to the whole/ },
  { args: ["check", "cert:a", "read"], says: /^tailrace: Invalid stream/ },
];
test("mistakes are reported, and change nothing", { timeout }, async () => {
  const before = await acl(["show", "--json"]);
  for (const { args, input, code = 1, says } of mistakes) {
    const result = await acl(args, input);
    assert.equal(result.code, code, `${args.join(" ")}: ${result.stderr}`);
    assert.match(result.stderr, says);
  }
  assert.deepEqual(await acl(["show", "--json"]), before);
});

test("a change warns of rules and blocks that stay, and of blocks that are lifted", { timeout }, async () => {
  const rules = [
    { subject: "anonymous", allow: ["administer"] },
    { subject: "cert:ana", allow: ["append"], streams: ["orders/eu"] },
    { subject: "role:shop", allow: ["append", "create"], streams: ["orders/*", "prices"] },
    { subject: "cert:bo", allow: ["append"], streams: ["orders/*"] },
    { subject: "*", allow: ["append"], streams: ["news"] },
  ];
  const policy = { roles: { shop: ["cert:a*"] }, rules };
  await acl(["set", "-"], JSON.stringify({ ...policy, blocked: ["cert:x", "cert:x*", "serial:a1"] }));
  const removal = ["remove", "cert:ana", "append", "orders/eu"];
  const granted = "tailrace: rules[1] still allows role:shop to append orders/*, and overlaps with cert:ana.\n";
  assert.equal((await acl(removal)).stderr, granted);
  assert.ok((await acl(removal)).stderr.startsWith(granted));
  assert.equal(
    (await acl(["unblock", "cert:x"])).stderr,
    "tailrace: cert:x is still rejected, because the policy blocks cert:x*.\n",
  );
  assert.equal(
    (await acl(["set", "-", "--json"], JSON.stringify({ ...policy, blocked: ["cert:*"] }))).stderr,
    "tailrace: serial:a1 is no longer blocked, because the new policy lacks this block. " +
      'If this is not intended, run "tailrace acl block serial:a1".\n',
  );
});

test("a syntax error names its line", { timeout }, async () => {
  const { code, stderr } = await acl(["set", "-"], '{\n  "rules": [\n    {},\n  ]\n}\n');
  assert.equal(code, 1);
  assert.match(stderr, /expected a value at line 4, column 3/);
});

test("rules for each user are added and checked, with a warning where users aren't kept apart", {
  timeout,
}, async () => {
  const allow = (...args: string[]) => acl(["allow", "jwt:backend:*", "view", ...args]);
  const check = async (...args: string[]) => (await acl(["check", "jwt:backend:a|1", "view", ...args])).code;
  assert.equal((await allow("users/{sub}/*")).stderr, "");
  assert.match((await allow("orgs/{claim.org}/*", "--require-scope")).stdout, /^\+ .*"requireScope": true/);
  const inTeam = ["orgs/acme/1", "--claim", "org=acme"];
  const codes = [check("users/a_7C1/1"), check("users/b/1"), check(...inTeam), check(...inTeam, "--scoped")];
  assert.deepEqual(await Promise.all(codes), [0, 1, 1, 0]);

  const second = ["allow", "jwt:other:*", "view", "users/{sub}/*"];
  assert.deepEqual([(await acl(second)).code === 0, (await acl([...second, "--allow-overlap"])).code], [false, 0]);
  assert.match((await allow("answers/*")).stderr, /Every user of jwt:backend:\* may view all of answers\/\*/);
  assert.match((await allow("answers/*", "--require-scope")).stderr, /Even without a scope, rules\[\d+\] still allows/);
});
