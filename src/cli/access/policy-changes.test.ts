import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Policy } from "../../access/policy.ts";
import type { Rule } from "../../access/rule.ts";
import { differenceOf, withoutPermission, withPermission } from "./policy-changes.ts";
import { settingsHints } from "./policy-hints.ts";

const invoices: Rule = { subject: "cert:a", allow: ["append", "read"], streams: ["invoices", "prices"] };
const status: Rule = { subject: "cert:a", allow: ["observe", "administer"], streams: [] };
const other: Rule = { subject: "cert:b", allow: ["read"], streams: ["*"] };

function policyOf(...rules: readonly Rule[]): Policy {
  return { roles: new Map([["ops", ["cert:a"]]]), rules };
}

describe("withPermission()", () => {
  const cases: readonly { name: string; added: Rule; rules: readonly Rule[] }[] = [
    {
      name: "for another subject adds a rule",
      added: { subject: "cert:c", allow: ["read"], streams: ["a"] },
      rules: [invoices, other, { subject: "cert:c", allow: ["read"], streams: ["a"] }],
    },
    {
      name: "with the same operations adds streams",
      added: { subject: "cert:a", allow: ["read", "append"], streams: ["a"] },
      rules: [{ ...invoices, streams: ["invoices", "prices", "a"] }, other],
    },
    {
      name: "on the same streams adds operations",
      added: { subject: "cert:a", allow: ["delete"], streams: ["prices", "invoices"] },
      rules: [{ ...invoices, allow: ["append", "read", "delete"] }, other],
    },
    {
      name: "with other operations on other streams adds a rule, so that nothing else is allowed",
      added: { subject: "cert:a", allow: ["read"], streams: ["a"] },
      rules: [invoices, other, { subject: "cert:a", allow: ["read"], streams: ["a"] }],
    },
    {
      name: "on the cluster adds a rule",
      added: { subject: "cert:a", allow: ["observe"], streams: [] },
      rules: [invoices, other, { subject: "cert:a", allow: ["observe"], streams: [] }],
    },
  ];
  for (const { name, added, rules } of cases) {
    test(name, () => assert.deepEqual(withPermission(policyOf(invoices, other), added), policyOf(...rules)));
  }

  test("changes nothing if a rule already has the permission", () => {
    const policy = policyOf(invoices);
    assert.equal(withPermission(policy, { subject: "cert:a", allow: ["read"], streams: ["prices"] }), policy);
  });
});

describe("withoutPermission()", () => {
  const all = { allow: undefined, streams: undefined };
  const cases = [
    { name: "removes all rules of a subject", removal: all, rules: [other] },
    {
      name: "removes an operation on all streams",
      removal: { ...all, allow: ["append"] },
      rules: [{ ...invoices, allow: ["read"] }, status, other],
    },
    {
      name: "removes an operation on one of several streams",
      removal: { allow: ["append"], streams: ["prices"] },
      rules: [
        { ...invoices, streams: ["invoices"] },
        { ...invoices, allow: ["read"], streams: ["prices"] },
        status,
        other,
      ],
    },
    {
      name: "removes an operation on the cluster",
      removal: { ...all, allow: ["administer"] },
      rules: [invoices, { ...status, allow: ["observe"] }, other],
    },
  ];
  for (const { name, removal, rules } of cases) {
    test(name, () => {
      const changed = withoutPermission(policyOf(invoices, status, other), { subject: "cert:a", ...removal });
      assert.deepEqual(changed, policyOf(...(rules as Rule[])));
    });
  }

  test("changes nothing if no rule has the permission", () => {
    const policy = policyOf(invoices, status, other);
    for (const removal of [
      { subject: "cert:c", ...all },
      { subject: "cert:b", allow: ["append"], streams: undefined },
      { subject: "cert:b", allow: undefined, streams: ["a"] },
    ]) {
      assert.equal(withoutPermission(policy, removal), policy);
    }
  });
});

test("differenceOf() has a line for each role and rule that only one policy has", () => {
  const after = { roles: new Map([["ops", ["cert:b"]]]), rules: [other, invoices] };
  assert.deepEqual(differenceOf(policyOf(invoices, status), after), [
    '- "ops": ["cert:a"]',
    '- { "subject": "cert:a", "allow": ["observe", "administer"] }',
    '+ "ops": ["cert:b"]',
    '+ { "subject": "cert:b", "allow": ["read"], "streams": ["*"] }',
  ]);
});

describe("`create` beside `contribute`", () => {
  const rule = (pattern: string, ...allow: Rule["allow"]): Rule => ({ subject: "cert:a", allow, streams: [pattern] });

  test("is never widened by a removal", () => {
    const policy = policyOf(rule("a", "view", "contribute", "create"));
    assert.throws(() => withoutPermission(policy, rule("a", "contribute")), /with any settings/);
    assert.deepEqual(withoutPermission(policy, rule("a", "contribute", "create")), policyOf(rule("a", "view")));
  });

  test("is reported if an addition narrows it, or leaves it wide", () => {
    const hints = (old: Rule, added: Rule) =>
      settingsHints(policyOf(old), withPermission(policyOf(old), added), "cert:a").join();
    assert.match(hints(rule("a", "create"), rule("a", "contribute")), /now create a only with the default/);
    assert.match(hints(rule("a*", "contribute"), rule("a", "create")), /rules\[1\].*any settings/);
    assert.match(hints(rule("a*", "create"), rule("a", "contribute")), /rules\[0\].*any settings/);
    for (const name of "ab") assert.equal(hints(rule("a", "contribute"), rule(name, "create")), "");
  });
});
