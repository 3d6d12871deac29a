import assert from "node:assert/strict";
import { describe, test } from "node:test";
import fc from "../../test/support/properties.ts";
import { coversStream } from "../model/stream-pattern.ts";
import { Access } from "./access.ts";
import { clusterOperations, isClusterOperation, type Operation, operations, streamOperations } from "./operations.ts";
import { formatPolicy, type Policy, parsePolicy } from "./policy.ts";
import { commonRights, type Rights } from "./rights.ts";
import type { Rule } from "./rule.ts";
import { anonymous, type Subject } from "./subject.ts";

describe("a policy", () => {
  test("allows what a rule allows, and nothing else", () => {
    const access = allowing({ subject: "cert:alice", allow: ["read", "append"], streams: ["orders/*", "prices"] });
    const alice = named("cert:alice");
    assert.equal(access.decide(alice, "read", "orders/eu"), true);
    assert.equal(access.decide(alice, "append", "prices"), true);
    assert.equal(access.decide(alice, "delete", "prices"), false);
    assert.equal(access.decide(alice, "read", "invoices"), false);
    assert.equal(access.decide(alice, "read", ""), false);
    assert.equal(access.decide(alice, "observe"), false);
    assert.equal(access.decide(named("cert:alice2"), "read", "prices"), false);
    assert.equal(access.decide(named("jwt:alice"), "read", "prices"), false);
  });

  test("without rules allows nothing", () => {
    const access = allowing();
    for (const operation of streamOperations) assert.equal(access.decide(named("cert:a"), operation, ""), false);
    for (const operation of clusterOperations) assert.equal(access.decide(named("cert:a"), operation), false);
  });

  test("gives roles to subjects, and accepts the roles in a credential", () => {
    const roles = new Map([["ops", ["cert:ops-*", "token:7"]]]);
    const access = new Access({ roles, rules: [{ subject: "role:ops", allow: ["observe"], streams: [] }] });
    assert.equal(access.decide(named("cert:ops-1"), "observe"), true);
    assert.equal(access.decide(named("token:7"), "observe"), true);
    assert.equal(access.decide(named("jwt:a:b", ["dev", "ops"]), "observe"), true);
    assert.equal(access.decide(named("jwt:a:b", ["dev"]), "observe"), false);
    assert.equal(access.decide(named("jwt:a:b"), "observe"), false);
  });

  test("covers callers without a credential only in rules for anonymous", () => {
    const everybody = allowing({ subject: "*", allow: ["read"], streams: ["*"] });
    assert.equal(everybody.decide(named("token:1"), "read", "a"), true);
    assert.equal(everybody.decide(anonymous, "read", "a"), false);
    const strangers = allowing({ subject: "anonymous", allow: ["read"], streams: ["*"] });
    assert.equal(strangers.decide(anonymous, "read", "a"), true);
    assert.equal(strangers.decide(named("token:1"), "read", "a"), false);
  });

  test("opens system streams only to patterns that name them", () => {
    const access = allowing(
      { subject: "cert:a", allow: ["read"], streams: ["*"] },
      { subject: "cert:b", allow: ["read"], streams: ["_audit"] },
    );
    assert.equal(access.decide(named("cert:a"), "read", "_audit"), false);
    assert.equal(access.decide(named("cert:b"), "read", "_audit"), true);
    assert.equal(access.decide(named("cert:b"), "read", "_meta"), false);
  });

  test("blocks subjects and single certificates, whatever the rules say", () => {
    const access = new Access({
      blocked: ["cert:old-*", "serial:a1"],
      roles: new Map(),
      rules: [{ subject: "*", allow: ["read"], streams: ["*"] }],
    });
    const administrator = { ...named("cert:root"), isAdministrator: true };
    const stolen = { ...administrator, serialNumber: "a1" };
    assert.equal(access.decide(named("cert:new"), "read", "a"), true);
    assert.equal(access.decide(named("cert:old-1"), "read", "a"), false);
    assert.equal(access.decide({ ...administrator, serialNumber: "a2" }, "administer"), true);
    assert.equal(access.decide(stolen, "administer"), false);
    assert.deepEqual(access.explain(stolen, "administer"), {
      allowed: false,
      why: 'The policy blocks "serial:a1", whatever its rules allow',
    });
    assert.equal(access.blocksCertificate("a1"), true);
    assert.equal(allowing().decide(stolen, "administer"), true);
  });

  test("matches a wildcard certificate with [*], and no other certificate", () => {
    const [exact, beginning] = ["cert:[*].example.com", "cert:a[*]*"];
    const all = new Access({
      blocked: [exact, beginning],
      roles: new Map(),
      rules: [{ subject: "*", allow: ["read"], streams: ["a"] }],
    });
    const some = allowing(
      ...[exact, beginning].map((subject) => ({ subject, allow: ["read"] as const, streams: ["a"] })),
    );
    const covered = ["cert:*.example.com", "cert:a*", "cert:a*b"];
    for (const name of [...covered, exact, beginning, "cert:b.example.com", "cert:ab"]) {
      assert.equal(some.decide(named(name), "read", "a"), covered.includes(name), name);
      assert.equal(all.decide(named(name), "read", "a"), !covered.includes(name), name);
    }
  });

  test("can't lock out an administrator", () => {
    const access = allowing();
    const administrator = { ...named("cert:root"), isAdministrator: true };
    for (const operation of streamOperations) assert.equal(access.decide(administrator, operation, "_meta"), true);
    for (const operation of clusterOperations) assert.equal(access.decide(administrator, operation), true);
  });

  test("allows a token no more than its own limits", () => {
    const access = allowing(
      { subject: "token:*", allow: ["read", "append"], streams: ["orders/*"] },
      { subject: "token:*", allow: ["observe"], streams: [] },
    );
    const limits = { operations: ["read", "delete"], streams: ["orders/eu/*", "invoices"] } as const;
    const token: Subject = { ...named("token:1"), limits };
    assert.equal(access.decide(token, "read", "orders/eu/1"), true);
    assert.equal(access.decide(token, "read", "orders/us/1"), false);
    assert.equal(access.decide(token, "append", "orders/eu/1"), false);
    assert.equal(access.decide(token, "read", "invoices"), false);
    assert.equal(access.decide(token, "delete", "orders/eu/1"), false);
    assert.equal(access.decide(token, "observe"), false);
    // The same name without limits: its cached decision must not apply.
    assert.equal(access.decide(named("token:1"), "read", "orders/us/1"), true);
    assert.equal(access.decide(token, "read", "orders/us/1"), false);
    assert.equal(access.decide({ ...token, isAdministrator: true }, "append", "orders/eu/1"), false);
  });

  test("grants a token the rights of its creator and of its own rules, within its limits", () => {
    const creator = named("cert:alice");
    const token: Subject = {
      ...named("token:1"),
      creator,
      limits: { operations: ["read", "append"], streams: ["orders/*", "news"] },
    };
    let access = allowing(
      { subject: "cert:alice", allow: ["read", "delete"], streams: ["orders/*", "prices"] },
      { subject: "token:*", allow: ["append"], streams: ["news"] },
    );
    const allowed = () =>
      (["orders/eu", "news", "prices"] as const).flatMap((stream) =>
        (["read", "append", "delete"] as const).flatMap((operation) =>
          access.decide(token, operation, stream) ? [`${operation} ${stream}`] : [],
        ),
      );
    assert.deepEqual(allowed(), ["read orders/eu", "append news"]);
    access = allowing();
    assert.deepEqual(allowed(), []);
    assert.equal(access.decide({ ...token, creator: { ...creator, isAdministrator: true } }, "append", "news"), true);
  });

  test("shares no cached decision with another policy", () => {
    const reads = policyOf({ subject: "cert:a", allow: ["read"], streams: ["*"] });
    const decisions = [reads, policyOf(), reads].map((policy) => {
      const access = new Access(policy);
      return [1, 2].map(() => access.decide(named("cert:a"), "read", "a"));
    });
    assert.deepEqual(decisions, [
      [true, true],
      [false, false],
      [true, true],
    ]);
  });

  test("treats names as plain text, whatever they contain", () => {
    const odd = [
      'a"b',
      "a'b",
      "a,b",
      "a\nb",
      "a) || (true",
      "a || true",
      "r.subjects",
      "#",
      "*",
      "a*",
      "🦊",
      "",
      "__proto__",
    ];
    for (const granted of odd.filter((name) => name !== "" && !name.includes("*"))) {
      const streams = ["a"];
      const bySubject = allowing({ subject: `cert:${granted}`, allow: ["read"], streams });
      const byRole = allowing({ subject: `role:${granted}`, allow: ["read"], streams });
      for (const name of odd) {
        assert.equal(bySubject.decide(named(`cert:${name}`), "read", "a"), name === granted, name);
        assert.equal(byRole.decide(named("cert:x", [name]), "read", "a"), name === granted, name);
        assert.equal(bySubject.decide(named(`cert:${granted}`), "read", name), false, name);
      }
    }
    const alice = allowing({ subject: "cert:alice", allow: ["read"], streams: ["a"] });
    for (const name of ["cert:*", "*", "cert:a*", 'cert:bob","cert:alice']) {
      assert.equal(alice.decide(named(name), "read", "a"), false);
    }
    const admins = allowing({ subject: "role:admin", allow: ["administer"], streams: [] });
    assert.equal(admins.decide(named("role:admin"), "administer"), false);
  });
});

test("a stream operation without a stream, or a cluster operation with one, fails an assertion", () => {
  const administrator = { ...named("cert:root"), isAdministrator: true };
  assert.throws(() => allowing().decide(administrator, "read"), { name: "AssertionError" });
  assert.throws(() => allowing().decide(administrator, "observe", "a"), { name: "AssertionError" });
});

describe("explain()", () => {
  const access = new Access({
    roles: new Map([["billing", ["cert:alice"]]]),
    rules: [
      { subject: "cert:bob", allow: ["read"], streams: ["*"] },
      { subject: "*", allow: ["read"], streams: ["news"] },
      { subject: "role:billing", allow: ["append", "read"], streams: ["invoices/*"] },
      { subject: "cert:alice", allow: ["read"], streams: ["invoices/eu"] },
    ],
  });
  const alice = named("cert:alice");

  test("names the first rule that allows the request", () => {
    assert.deepEqual(access.explain(alice, "read", "invoices/eu"), {
      allowed: true,
      why: 'rules[2] allows "role:billing" to read "invoices/*"',
      rule: 2,
    });
  });

  test("names the rules that cover the subject if none allows the request", () => {
    assert.deepEqual(access.explain(alice, "delete", "news"), {
      allowed: false,
      why: 'No rule allows "cert:alice" to delete "news". Rules for this subject: rules[1], rules[2], rules[3]',
    });
    assert.deepEqual(access.explain(anonymous, "observe"), {
      allowed: false,
      why: 'No rule allows "anonymous" to observe the cluster. No rule applies to this subject',
    });
  });

  test("names an administrator, and the limits of a token", () => {
    assert.deepEqual(access.explain({ ...alice, isAdministrator: true }, "administer"), {
      allowed: true,
      why: '"cert:alice" is an administrator, who may do everything',
    });
    const token: Subject = { ...named("token:1"), limits: { operations: ["read"], streams: ["a"] } };
    assert.deepEqual(access.explain(token, "read", "news"), {
      allowed: false,
      why: 'The token "token:1" was not created to read "news"',
    });
    assert.deepEqual(access.explain({ ...named("token:1"), creator: alice }, "read", "invoices/eu"), {
      allowed: true,
      why: 'rules[2] allows "role:billing" to read "invoices/*". "cert:alice" created "token:1"',
      rule: 2,
    });
  });
});

test("decisions match a reference implementation, before and after a policy change", async () => {
  await fc.assert(
    fc.property(policies, policies, fc.array(requests, { minLength: 1, maxLength: 20 }), (first, second, asked) => {
      for (const policy of [first, second, first]) {
        const access = new Access(parsePolicy(formatPolicy(policy)));
        for (const { subject, operation, stream } of [...asked, ...asked]) {
          const expected = reference(policy, subject, operation, stream);
          assert.equal(access.decide(subject, operation, stream), expected);
          assert.equal(access.explain(subject, operation, stream).allowed, expected);
        }
      }
    }),
    { numRuns: 300 },
  );
});

test("the rights of a subject cover exactly the requests that are allowed", async () => {
  const blocks = fc.subarray(["cert:bob", "token:12", "cert:al*"], { maxLength: 1 });
  const covers = (rights: Rights, operation: Operation, stream = "") =>
    rights.get(operation)?.some((pattern) => coversStream(pattern, stream)) ?? false;
  await fc.assert(
    fc.property(policies, blocks, policies, requests, (policy, blocked, next, { subject }) => {
      const [access, nextAccess] = [new Access({ ...policy, blocked }), new Access(next)];
      const rights = access.rightsOf(subject);
      const common = commonRights(rights, nextAccess.rightsOf(subject));
      for (const operation of operations) {
        const asked = isClusterOperation(operation)
          ? [undefined]
          : [...streams, "a/c", "a/b/d", "abc", "c", "_a", "_b"];
        const allowed = asked.filter((stream) => access.decide(subject, operation, stream));
        assert.deepEqual(
          asked.filter((stream) => covers(rights, operation, stream)),
          allowed,
        );
        assert.equal(rights.has(operation), allowed.length > 0);
        assert.deepEqual(
          asked.filter((stream) => covers(common, operation, stream)),
          allowed.filter((stream) => nextAccess.decide(subject, operation, stream)),
        );
      }
    }),
    { numRuns: 1_000 },
  );
});

/** The rules as docs/reference/access.md states them, without indexes or caches. */
function reference(policy: Policy, subject: Subject, operation: Operation, stream: string | undefined): boolean {
  const { limits } = subject;
  const grants = (allowed: readonly Operation[]) =>
    allowed.includes(operation) ||
    (operation === "view" && allowed.includes("read")) ||
    (operation === "contribute" && allowed.includes("append"));
  if (limits !== undefined) {
    if (!grants(limits.operations)) return false;
    if (stream !== undefined && !limits.streams.some((pattern) => isStreamOf(pattern, stream))) return false;
  }
  if (subject.isAdministrator) return true;
  if (subject.creator !== undefined && reference(policy, subject.creator, operation, stream)) return true;
  for (const rule of policy.rules) {
    if (!grants(rule.allow)) continue;
    if (stream !== undefined && !rule.streams.some((pattern) => isStreamOf(pattern, stream))) continue;
    if (!rule.subject.startsWith("role:")) {
      if (isNameOf(rule.subject, subject.name)) return true;
      continue;
    }
    const role = rule.subject.slice("role:".length);
    if (subject.roles.includes(role)) return true;
    if (policy.roles.get(role)?.some((member) => isNameOf(member, subject.name))) return true;
  }
  return false;
}

function isStreamOf(pattern: string, name: string): boolean {
  if (name[0] === "_" && pattern[0] !== "_") return false;
  return matches(pattern, name);
}

function isNameOf(pattern: string, name: string): boolean {
  return pattern === "*" ? name !== "anonymous" : matches(pattern, name);
}

/** Tries every prefix of `text` for the `*`. */
function matches(pattern: string, text: string): boolean {
  const beginnings = Array.from({ length: text.length + 1 }, (_, length) => `${text.slice(0, length)}*`);
  return pattern === text || beginnings.includes(pattern);
}

const names = [
  "cert:alice",
  "cert:al",
  "cert:bob",
  'cert:"b,\n)',
  "cert:🦊",
  "jwt:https://a.b:alice",
  "token:1",
  "token:12",
];
const patterns = [...names, "cert:*", "cert:al*", "token:1*", "jwt:https://a.b:*", "*", "anonymous"];
const roleNames = ["ops", "a,b", 'x"'];
const streams = ["a", "a/b", "a/b/c", "ab", "b", "_meta", "_audit"];
const streamPatterns = [...streams, "*", "a*", "a/*", "a/b/*", "_*", "_a*"];

const rules: fc.Arbitrary<Rule> = fc
  .record({
    subject: fc.constantFrom(...patterns, ...roleNames.map((name) => `role:${name}`)),
    allow: fc.oneof(
      fc.subarray<Operation>([...streamOperations], { minLength: 1 }),
      fc.subarray<Operation>([...clusterOperations], { minLength: 1 }),
    ),
    streams: fc.subarray(streamPatterns, { minLength: 1, maxLength: 3 }),
  })
  .map((rule) => (rule.allow.some(isClusterOperation) ? { ...rule, streams: [] } : rule));
const policies: fc.Arbitrary<Policy> = fc.record({
  roles: fc
    .array(fc.tuple(fc.constantFrom(...roleNames), fc.subarray(patterns, { maxLength: 3 })))
    .map((roles) => new Map(roles)),
  rules: fc.array(rules, { maxLength: 8 }),
});
const requests = fc
  .record({
    name: fc.constantFrom(...names, anonymous.name),
    roles: fc.subarray([...roleNames, "unknown"]),
    isAdministrator: fc.constantFrom(false, false, false, true),
    limits: fc.option(fc.record({ operations: fc.subarray([...operations]), streams: fc.subarray(streamPatterns) }), {
      nil: undefined,
    }),
    creator: fc.option(fc.constantFrom(...names), { nil: undefined }),
    operation: fc.constantFrom(...operations),
    stream: fc.constantFrom(...streams),
  })
  .map(({ operation, stream, name, roles, isAdministrator, limits, creator }) => {
    const subject: Subject = {
      name,
      roles,
      isAdministrator,
      ...(limits === undefined ? {} : { limits }),
      ...(creator === undefined ? {} : { creator: named(creator, roles) }),
    };
    return { subject, operation, stream: isClusterOperation(operation) ? undefined : stream };
  });

function named(name: string, roles: readonly string[] = []): Subject {
  return { name, roles, isAdministrator: false };
}

function policyOf(...rules: readonly Rule[]): Policy {
  return { roles: new Map(), rules };
}

function allowing(...rules: readonly Rule[]) {
  return new Access(policyOf(...rules));
}
