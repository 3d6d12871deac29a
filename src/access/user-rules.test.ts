import assert from "node:assert/strict";
import { describe, test } from "node:test";
import fc from "../../test/support/properties.ts";
import { encodeName } from "../model/name-segment.ts";
import { coversStream } from "../model/stream-pattern.ts";
import { Access } from "./access.ts";
import { streamOperations } from "./operations.ts";
import { featuresOfPolicy, formatPolicy, parsePolicy } from "./policy.ts";
import type { Subject } from "./subject.ts";

const rule = (pattern: string, more: object = {}) => ({
  subject: "jwt:a:*",
  allow: ["view"],
  streams: [pattern],
  ...more,
});
const policyOf = (...rules: object[]) => parsePolicy(JSON.stringify({ rules }));
const accessOf = (...rules: object[]) => new Access(policyOf(...rules));
const ofB = { subject: "jwt:b:*" };

function user(name: string, more: Partial<Subject> = {}): Subject {
  return { name: `jwt:${name}`, roles: [], isAdministrator: false, ...more };
}

describe("no two users reach each other's streams", () => {
  const awkward = fc.constantFrom(
    ...'aA-_/.*:|%"é\ufffd',
    "e\u0301",
    "\ud800",
    "\ud801",
    "_2A",
    "2A",
    "{sub}",
    "$&",
    "..",
  );
  const names = fc.oneof(
    { arbitrary: fc.string({ unit: awkward, maxLength: 3 }), weight: 4 },
    fc.string({ unit: "binary", maxLength: 5 }),
  );

  test("whatever their names", async () => {
    const allow = streamOperations;
    const access = accessOf(
      rule("users/{sub}/*", { allow }),
      rule("orgs/{claim.org}/*", { allow }),
      rule("inbox/{sub}", { allow }),
    );
    const streamsOf = (segment: string) => [`users/${segment}/chat`, `orgs/${segment}/chat`, `inbox/${segment}`];
    const check = (name: string, other: string, operation: (typeof allow)[number]) => {
      const similar = [other, name + other, `${name}/chat`, encodeName(name), name.toUpperCase(), name.normalize()];
      const all = [name, ...similar];
      for (const caller of all) {
        const subject = user(`a:${caller}`, { claims: { org: caller } });
        const listed = access.rightsOf(subject).get(operation) ?? [];
        for (const owner of all) {
          for (const stream of streamsOf(encodeName(owner))) {
            assert.equal(access.decide(subject, operation, stream), caller === owner, stream);
            assert.equal(
              listed.some((pattern) => coversStream(pattern, stream)),
              caller === owner,
              stream,
            );
            assert.equal(access.decide({ ...subject, name: `jwt:b:${caller}` }, operation, stream), false);
          }
        }
      }
    };
    await fc.assert(fc.property(names, names, fc.constantFrom(...allow), check), { numRuns: 150 });
  });

  test("under any two rules that are accepted without consent", async () => {
    const templates = fc
      .tuple(
        fc.array(fc.constantFrom("x", "y", "{sub}", "{claim.org}"), { minLength: 1, maxLength: 3 }),
        fc.constantFrom("", "/*", "/x*"),
      )
      .map(([segments, end]) => `u/${segments.join("/")}${end}`)
      .filter((template) => template.includes("{"));
    const values = ["x", "y", "xx"];
    const users = ["a", "b"].flatMap((iss) => values.flatMap((sub) => values.map((org) => ({ iss, sub, org }))));
    let accepted = 0;
    const check = (first: string, second: string, more: object) => {
      let access: Access;
      try {
        access = accessOf(rule(first), rule(second, more));
      } catch (error) {
        return assert.match(String(error), /the same streams/);
      }
      accepted++;
      const granted = users.flatMap((each) => {
        const rights = access.rightsOf(user(`${each.iss}:${each.sub}`, { claims: { org: each.org } }));
        return (rights.get("view") ?? []).map((pattern) => ({ ...each, pattern }));
      });
      for (const one of granted) {
        for (const other of granted.filter(({ pattern }) => coversStream(one.pattern, pattern))) {
          assert.ok(one.iss === other.iss && (one.sub === other.sub || one.org === other.org), other.pattern);
        }
      }
    };
    await fc.assert(fc.property(templates, templates, fc.constantFrom({}, ofB), check), { numRuns: 500 });
    assert.ok(accepted > 100);
  });
});

describe("a rule with a variable", () => {
  test("names the users of one issuer", () => {
    for (const subject of [
      "*",
      "jwt:*",
      "jwt:a*",
      "jwt:https:*",
      "jwt:https://*",
      "role:users",
      "cert:*",
      "anonymous",
    ]) {
      assert.throws(() => policyOf(rule("u/{sub}/*", { subject })), /rules\[0\].subject.*users of one issuer/);
    }
    assert.throws(() => policyOf(rule("u/{sub}"), rule("v/{sub}", { subject: "jwt:a:8443:*" })), /can't be told apart/);
  });

  test("is rejected if a name could widen it", () => {
    const faults = {
      "{sub}/*": /begins with a variable/,
      "u/{sub}*": /only part of a segment/,
      "u/{sub}-{claim.org}/*": /only part of a segment/,
      "u/{user}/*": /unknown variable/,
      "u/{sub/*": /unknown variable/,
      "u/*/{sub}": /a \* before its end/,
    };
    for (const [pattern, why] of Object.entries(faults)) assert.throws(() => policyOf(rule(pattern)), why);
  });

  test("needs consent to let two issuers' users meet", () => {
    assert.throws(() => policyOf(rule("u/{sub}/*"), rule("u/{sub}/*", ofB)), /issuers "b" and "a" the same/);
    const access = accessOf(rule("u/{sub}/*"), rule("u/{sub}/*", { ...ofB, allowOverlap: true }));
    assert.ok(["a:x", "b:x"].every((name) => access.decide(user(name), "view", "u/x/1")));
  });

  test("needs no consent for a user's place within a team", () => {
    const access = accessOf(rule("o/{claim.org}/*"), rule("o/{claim.org}/{sub}/*", { allow: ["delete"] }));
    const rights = access.rightsOf(user("a:x", { claims: { org: "acme" } }));
    assert.deepEqual(Object.fromEntries(rights), { view: ["o/acme/*"], delete: ["o/acme/x/*"] });
  });

  test("decides for each token of a user by its own claims", () => {
    const access = accessOf(rule("o/{claim.org}/*"));
    const claims = [{ org: "x" }, { org: "y" }, {}];
    const decisions = claims.map((claims) => access.decide(user("a:x", { claims }), "view", "o/x/1"));
    assert.deepEqual(decisions, [true, false, false]);
  });

  test("says why it doesn't apply", () => {
    const access = accessOf(rule("u/{sub}/*"), rule("o/{claim.constructor}/*"));
    const why = (name: string, stream: string) => access.explain(user(name), "view", stream).why;
    assert.match(why("a:user_1", "u/user_1/chat"), /stands for "u\/user_5F1\/\*"/);
    assert.match(why(`a:${"@".repeat(90)}`, "u/x/chat"), /longer than the name of a stream/);
    assert.match(why("a:x", "o/_/chat"), /needs the claim "constructor"/);
  });

  test("or an option survives formatting, and is kept from older nodes", () => {
    const rules = [
      rule("u/{claim.https://a.example/org}/*"),
      rule("a", { requireScope: true }),
      rule("a", { allowOverlap: true }),
    ];
    for (const each of rules) {
      const text = formatPolicy(policyOf(each));
      assert.deepEqual([parsePolicy(text).rules, featuresOfPolicy(text)], [[each], ["view", "user_rules"]]);
    }
    assert.deepEqual(featuresOfPolicy(formatPolicy(policyOf(rule("a", { requireScope: false })))), ["view"]);
  });
});

describe("a scope", () => {
  const scope = [
    { operations: ["read"], streams: ["chats/1", "secret"] },
    { operations: ["delete", "administer"], streams: ["chats/2"] },
  ] as const;

  test("only narrows the policy, entry by entry", () => {
    const access = accessOf(rule("chats/*", { allow: ["view", "delete"] }), { subject: "*", allow: ["observe"] });
    const subject = user("a:x", { scope });
    assert.deepEqual(Object.fromEntries(access.rightsOf(subject)), { view: ["chats/1"], delete: ["chats/2"] });
    const viewed = ["chats/1", "chats/2", "secret"].filter((stream) => access.decide(subject, "view", stream));
    assert.deepEqual(viewed, ["chats/1"]);
    assert.deepEqual([access.decide(subject, "observe"), access.decide(subject, "administer")], [false, false]);
    assert.equal(access.rightsOf(user("a:x", { scope: [] })).size, 0);
  });

  test("can be required, so that a token without one gets nothing", () => {
    const access = accessOf(rule("chats/*", { requireScope: true }));
    assert.equal(access.decide(user("a:x", { scope }), "view", "chats/1"), true);
    assert.equal(access.decide(user("a:x"), "view", "chats/1"), false);
    assert.equal(access.rightsOf(user("a:x")).size, 0);
    assert.match(access.explain(user("a:x"), "view", "chats/1").why, /only with a JWT that has a scope/);
    assert.throws(() => policyOf(rule("a", { requireScope: "false" })), /not true or false/);
    assert.throws(() => policyOf(rule("a", { subject: "cert:a", requireScope: true })), /only JWTs have a scope/);
  });
});

test("a subject is a user of its issuer, unless it alone may append to the streams of all users", () => {
  const rules = [
    { subject: "jwt:app:*", allow: ["append"], streams: ["users/{sub}/*", "inbox/*"] },
    { subject: "jwt:app:*", allow: ["view"], streams: ["inbox/{sub}/*"] },
    { subject: "jwt:app:*", allow: ["append"], streams: ["chats/*"], requireScope: true },
    { subject: "jwt:app:guest", allow: ["append"], streams: ["users/ana/*"] },
    { subject: "role:server", allow: ["append"], streams: ["users/*"] },
  ];
  const access = new Access(parsePolicy(JSON.stringify({ rules })));
  const standingOf = (name: string, ...roles: string[]) =>
    access.standingOf({ name, roles, isAdministrator: false, scope: [] });
  assert.deepEqual(
    [
      standingOf("jwt:app:ana"),
      standingOf("jwt:app:guest"),
      standingOf("jwt:app:web", "server"),
      standingOf("jwt:ci:job"),
    ],
    ["user", "user", "backend", "other"],
  );
});
