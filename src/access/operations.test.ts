import assert from "node:assert/strict";
import { test } from "node:test";
import { Access } from "./access.ts";
import type { Operation } from "./operations.ts";
import { featuresOfPolicy, parsePolicy } from "./policy.ts";
import { anonymous } from "./subject.ts";

const member: Operation[] = ["contribute", "create"];
const owner: Operation[] = ["append", "create"];
const user = { ...anonymous, name: "jwt:app:ana" };

function policyOf(...rules: Operation[][]): string {
  return JSON.stringify({ rules: rules.map((allow) => ({ subject: user.name, allow, streams: ["a"] })) });
}

test("`create` allows any settings, unless its own rule limits the caller to `contribute`", () => {
  const decide = (...rules: Operation[][]) => new Access(parsePolicy(policyOf(...rules))).decideSettings(user, "a");
  assert.deepEqual(
    [decide(member), decide(owner), decide(["create"]), decide(member, ["create"]), decide(member, ["append"])],
    [false, true, true, true, true],
  );
});

test("a scope or an access token can take away the choice of settings, but never add it", () => {
  const cases: [rule: Operation[], token: Operation[], allowed: boolean][] = [
    [member, ["create"], false],
    [member, owner, false],
    [owner, member, false],
    [owner, ["create"], true],
  ];
  for (const [rule, operations, allowed] of cases) {
    const access = new Access(parsePolicy(policyOf(rule)));
    const limits = { operations, streams: ["a"] };
    const scoped = { ...user, scope: [limits] };
    const token = { ...anonymous, name: "token:1", creator: user, limits };
    const tokenOfScoped = { ...token, creator: scoped, limits: { operations: ["create" as const], streams: ["a"] } };
    for (const subject of [scoped, token, tokenOfScoped]) assert.equal(access.decideSettings(subject, "a"), allowed);
  }
});

test("only a policy that names `contribute` needs newer nodes", () => {
  assert.deepEqual([featuresOfPolicy(policyOf(member)), featuresOfPolicy(policyOf(owner))], [["user_rules"], []]);
});

test("the rights of a scoped subject are computed once for each policy", () => {
  const scoped = { ...user, scope: [{ operations: owner, streams: ["a"] }] };
  const access = new Access(parsePolicy(policyOf(owner)));
  assert.equal(access.rightsOf(scoped), access.rightsOf(scoped));
  assert.equal(new Access(parsePolicy(policyOf(member))).rightsOf(scoped).has("append"), false);
});
