import assert from "node:assert/strict";
import * as fs from "node:fs";
import { describe, test } from "node:test";
import { formatPolicy, type Policy, parsePolicy, policyLimits } from "./policy.ts";

const text = `{
  "roles": {
    "billing": ["cert:billing-*", "jwt:https://login.example:alice"],
    "nobody": []
  },
  "rules": [
    { "subject": "role:billing", "allow": ["append", "read"], "streams": ["invoices/*", "prices"] },
    { "subject": "cert:prometheus", "allow": ["observe"] }
  ]
}
`;
const policy: Policy = {
  roles: new Map([
    ["billing", ["cert:billing-*", "jwt:https://login.example:alice"]],
    ["nobody", []],
  ]),
  rules: [
    { subject: "role:billing", allow: ["append", "read"], streams: ["invoices/*", "prices"] },
    { subject: "cert:prometheus", allow: ["observe"], streams: [] },
  ],
};

describe("parsePolicy() and formatPolicy()", () => {
  test("read and write the same text", () => {
    assert.deepEqual(parsePolicy(text), policy);
    assert.equal(formatPolicy(policy), text);
  });

  test("read files of Windows editors", () => {
    assert.deepEqual(parsePolicy(`\uFEFF${text.replaceAll("\n", "\r\n")}`), policy);
  });

  test("read and write the example of docs/reference/access.md", () => {
    const page = fs.readFileSync(new URL("../../docs/reference/access.md", import.meta.url), "utf8");
    const [, example = ""] = /```json\n(.*?)```/s.exec(page) ?? [];
    assert.equal(formatPolicy(parsePolicy(example)), example);
  });

  test("read and write an empty policy", () => {
    const empty: Policy = { roles: new Map(), rules: [] };
    assert.deepEqual(parsePolicy('{"rules": []}'), empty);
    assert.deepEqual(parsePolicy(formatPolicy(empty)), empty);
  });

  test("write blocked certificates in one form, however their serial numbers are given", () => {
    const given = ["serial:0A1B2C", "serial:0a:1b:2c", "cert:stolen-*", "anonymous", "serial:00"];
    const parsed = parsePolicy(JSON.stringify({ blocked: given, rules: [] }));
    assert.deepEqual(parsed.blocked, ["serial:a1b2c", "cert:stolen-*", "anonymous", "serial:0"]);
    assert.deepEqual(parsePolicy(formatPolicy(parsed)), parsed);
  });

  test("keep only the ids of access tokens that were pasted, whole or in part", () => {
    const [id, secret] = ["4f1d0a83c2b95e67", "7".repeat(48)];
    for (const pasted of [`tailrace_${id}_${secret}`, `token:tailrace_${id}_${secret}`, `token:${id}_${secret}`]) {
      const rules = [{ subject: pasted, allow: ["read"], streams: ["a"] }];
      const parsed = parsePolicy(JSON.stringify({ blocked: [pasted], roles: { a: [pasted] }, rules }));
      const subject = `token:${id}`;
      assert.deepEqual(parsed, {
        blocked: [subject],
        roles: new Map([["a", [subject]]]),
        rules: [{ subject, allow: ["read"], streams: ["a"] }],
      });
    }
  });

  test("keep names with any character", () => {
    const names = ['a"b', "a,b", "a\nb", "a) || true", "#", "r.sub", "__proto__", "constructor", "🦊", "\\", " "];
    const odd: Policy = {
      roles: new Map(names.map((name) => [name, names.map((member) => `cert:${member}`)])),
      rules: names.map((name) => ({ subject: `role:${name}`, allow: ["read"], streams: ["a"] })),
    };
    assert.deepEqual(parsePolicy(formatPolicy(odd)), odd);
  });
});

describe("parsePolicy() names the rule and the field of", () => {
  const rule = { subject: "cert:a", allow: ["read"], streams: ["a"] };
  const cases: { policy: unknown; message: string }[] = [
    { policy: [], message: "Invalid policy: it is a list, not an object" },
    { policy: {}, message: "Invalid rules: it is missing, not a list" },
    { policy: { rules: [], rule: [] }, message: 'Invalid policy: it has an unknown field "rule"' },
    { policy: { rules: [rule, 1] }, message: "Invalid rules[1]: it is a number, not an object" },
    { policy: { rules: [{ ...rule, deny: [] }] }, message: 'Invalid rules[0]: it has an unknown field "deny"' },
    { policy: { rules: [{ ...rule, subject: null }] }, message: "Invalid rules[0].subject: it is null, not text" },
    {
      policy: { rules: [{ ...rule, subject: "alice" }] },
      message: 'Invalid rules[0].subject: "alice" is not a subject',
    },
    {
      policy: { rules: [{ ...rule, subject: "cert*" }] },
      message: 'Invalid rules[0].subject: "cert*" is not a subject',
    },
    { policy: { rules: [{ ...rule, subject: "cert:" }] }, message: "Invalid rules[0].subject: the name is empty" },
    { policy: { rules: [{ ...rule, subject: "role:" }] }, message: "Invalid rules[0].subject: the name is empty" },
    {
      policy: { rules: [{ ...rule, subject: "cert:*.example.com" }] },
      message: 'Invalid rules[0].subject: "*.example.com" has a * where none is allowed',
    },
    {
      policy: { rules: [{ ...rule, subject: "role:[*]" }] },
      message: 'Invalid rules[0].subject: "[*]" has a * where none is allowed',
    },
    {
      policy: { rules: [{ ...rule, subject: "role:a*" }] },
      message: 'Invalid rules[0].subject: "a*" has a * where none is allowed',
    },
    {
      policy: { rules: [rule, { ...rule, allow: ["read", "write"] }] },
      message: 'Invalid rules[1].allow[1]: "write" is not an operation',
    },
    { policy: { rules: [{ ...rule, allow: "read" }] }, message: "Invalid rules[0].allow: it is a string, not a list" },
    { policy: { rules: [{ ...rule, allow: [] }] }, message: "Invalid rules[0].allow: it is empty" },
    {
      policy: { rules: [{ ...rule, allow: ["read", "administer"] }] },
      message:
        "Invalid rules[0].allow: observe and administer are cluster operations, and can't share a rule with stream operations",
    },
    {
      policy: { rules: [{ ...rule, allow: ["administer"] }] },
      message: "Invalid rules[0].streams: administer can't be limited to some streams",
    },
    {
      policy: { rules: [{ subject: "cert:a", allow: ["read"] }] },
      message: "Invalid rules[0].streams: it is missing, not a list",
    },
    {
      policy: { rules: [{ ...rule, streams: ["a", "*/b"] }] },
      message: 'Invalid rules[0].streams[1]: "*/b" has a * before its end',
    },
    {
      policy: { roles: { a: ["cert:b", "role:c"] }, rules: [] },
      message: 'Invalid roles["a"][1]: "role:c" is a role, and roles cannot be nested',
    },
    { policy: { roles: { "": [] }, rules: [] }, message: 'Invalid roles[""]: the name is empty' },
    {
      policy: { rules: [{ ...rule, subject: `cert:${"a".repeat(1025)}` }] },
      message: "Invalid rules[0].subject: 1025 is over the limit policy_name_max_bytes of 1024",
    },
    {
      policy: { rules: Array.from({ length: policyLimits.policy_max_rules + 1 }, () => rule) },
      message: "Invalid rules: 1001 is over the limit policy_max_rules of 1000",
    },
    {
      policy: {
        rules: [{ ...rule, streams: Array.from({ length: policyLimits.policy_max_patterns + 1 }, () => "a") }],
      },
      message: "Invalid rules: 5001 is over the limit policy_max_patterns of 5000",
    },
    {
      policy: { roles: Object.fromEntries(Array.from({ length: 1001 }, (_, at) => [`r${at}`, []])), rules: [] },
      message: "Invalid roles: 1001 is over the limit policy_max_roles of 1000",
    },
    {
      policy: { roles: { a: Array.from({ length: policyLimits.policy_max_members + 1 }, () => "cert:a") }, rules: [] },
      message: "Invalid roles: 5001 is over the limit policy_max_members of 5000",
    },
    {
      policy: { blocked: ["cert:a", "serial:xyz"], rules: [] },
      message: 'Invalid blocked[1]: "serial:xyz" is not the serial number of a certificate',
    },
    {
      policy: { blocked: ["serial:"], rules: [] },
      message: 'Invalid blocked[0]: "serial:" is not the serial number of a certificate',
    },
    {
      policy: { blocked: ["role:ops"], rules: [] },
      message: 'Invalid blocked[0]: "role:ops" is a role, and only subjects can be blocked',
    },
    { policy: { blocked: ["alice"], rules: [] }, message: 'Invalid blocked[0]: "alice" is not a subject' },
    {
      policy: { blocked: Array.from({ length: policyLimits.policy_max_blocked + 1 }, () => "cert:a"), rules: [] },
      message: "Invalid blocked: 5001 is over the limit policy_max_blocked of 5000",
    },
    {
      policy: " ".repeat(policyLimits.policy_max_bytes),
      message: "Invalid policy: 262146 is over the limit policy_max_bytes of 262144",
    },
  ];
  for (const { policy, message } of cases) {
    test(message, () => {
      assert.throws(() => parsePolicy(JSON.stringify(policy)), { name: "TailraceError", message });
    });
  }

  test("text that is not JSON", () => {
    for (const broken of ["", "{", "rules: []", "{'rules': []}"]) {
      assert.throws(() => parsePolicy(broken), { message: /^Invalid policy: it is not JSON: / });
    }
  });
});
