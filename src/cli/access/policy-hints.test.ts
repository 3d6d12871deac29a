import assert from "node:assert/strict";
import { test } from "node:test";
import { parsePolicy } from "../../access/policy.ts";
import { encodedNameHints, policyHints } from "./policy-hints.ts";

type Roles = Readonly<Record<string, readonly string[]>>;

function hintsOf(roles: Roles, ...subjects: readonly string[]) {
  return hintsOfRules(
    roles,
    subjects.map((subject) => ({ subject, allow: ["view"], streams: ["a"] })),
  );
}

function hintsOfRules(roles: Roles, rules: readonly object[]) {
  return policyHints(parsePolicy(JSON.stringify({ roles, rules })));
}

test("a policy whose rules can all match callers has no hints", () => {
  const subjects = [
    "role:ops",
    "cert:billing",
    "cert:b*",
    "jwt:https://login:ana",
    "jwt:*",
    "token:a",
    "*",
    "anonymous",
  ];
  assert.deepEqual(hintsOf({ ops: ["cert:ana"] }, ...subjects), []);
});

const hints = {
  "a role without a rule": { hints: hintsOf({ ops: ["cert:ana"] }), says: /^No rule refers to role:ops/ },
  "a role without members": { hints: hintsOf({}, "role:ops"), says: /^The policy lists no members of role:ops/ },
  "a token without its issuer": { hints: hintsOf({}, "jwt:ana"), says: /^jwt:ana has no issuer.* jwt:ISSUER:SUBJECT/ },
  "a distinguished name": { hints: hintsOf({}, "cert:CN=ana"), says: /^cert:CN=ana probably .* such as cert:ana\.$/ },
  "the name of a file": { hints: hintsOf({}, "cert:client-ana.crt"), says: /such as cert:ana\.$/ },
  "an anonymous administrator": {
    hints: hintsOfRules({}, [{ subject: "anonymous", allow: ["administer"] }]),
    says: /^Everybody who can reach a node.* may change this access policy\. .* "tailrace acl remove anonymous administer"/,
  },
  "an anonymous member of a role that deletes": {
    hints: hintsOfRules({ all: ["anonymous"] }, [
      { subject: "role:all", allow: ["view", "delete", "configure"], streams: ["a"] },
    ]),
    says: /^Everybody who can reach a node.* may configure and delete streams\. /,
  },
  "any caller as an administrator": {
    hints: hintsOfRules({}, [{ subject: "*", allow: ["observe", "administer"] }]),
    says: /^Everybody with any valid certificate or token may .* "tailrace acl remove '\*' administer"/,
  },
  "an anonymous reader": {
    hints: hintsOfRules({}, [{ subject: "anonymous", allow: ["read"], streams: ["a"] }]),
    says: /may also move cursors .* allow "view" instead/,
  },
  "spaces around a name": { hints: hintsOf({}, "cert: ana"), says: /^"cert: ana" has spaces/ },
};
for (const [name, { hints: found, says }] of Object.entries(hints))
  test(`${name} causes a warning`, () => {
    assert.equal(found.length, 1);
    assert.match(found[0] ?? "", says);
  });

test("only an id that encodeName could have written looks encoded", () => {
  const meant = (id: string) =>
    encodedNameHints(`jwt:https://a.example:${id}`)[0]?.split("example:")[1]?.replace("'", "");
  assert.deepEqual(["auth0_7C1", "user_5F2a", "J_C3_BCrg", "a_40*"].map(meant), ["auth0|1", "user_2a", "Jürg", "a@*"]);
  for (const id of ["alice", "*", "auth0|1", "user_2abc", "user_42", "user_01H", "user_99"])
    assert.equal(meant(id), undefined);
});
