import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "../../test/support/properties.ts";
import { Access, isWithin } from "./access.ts";
import { narrowedTo, scopeForToken } from "./narrowing.ts";
import type { Operation } from "./operations.ts";
import { isInScope } from "./scope.ts";
import { anonymous, type Subject } from "./subject.ts";

const user = { ...anonymous, name: "jwt:app:ana" };
const operations: Operation[] = ["view", "append", "contribute", "create"];
const entries = fc.record({
  operations: fc.subarray(operations, { minLength: 1 }),
  streams: fc.subarray(["*", "a/*", "a/1", "b"], { minLength: 1, maxLength: 2 }),
});
const scopes = fc.array(entries, { minLength: 1, maxLength: 3 });
const policies = scopes.map((scope) => {
  const rules = scope.map(({ operations: allow, streams }) => ({ subject: user.name, allow, streams }));
  return new Access({ roles: new Map(), rules });
});
const runs = { numRuns: 2_000 };

function assertNoMore(access: Access, derived: Subject, origin: Subject): void {
  for (const name of ["a/1", "a/2", "b", "c"]) {
    for (const each of operations) assert.ok(access.decide(origin, each, name) || !access.decide(derived, each, name));
    assert.ok(access.decideSettings(origin, name) || !access.decideSettings(derived, name));
  }
}

test("a renewed call may do no more than either token, settings included", async () => {
  const property = fc.property(policies, scopes, scopes, (access, one, other) => {
    const [first, next] = [
      { ...user, scope: one },
      { ...user, scope: other },
    ];
    for (const origin of [first, next]) assertNoMore(access, narrowedTo(first, next) ?? assert.fail(), origin);
  });
  await fc.assert(property, runs);
});

test("an access token keeps its operations, and may do no more than its creator, settings included", async () => {
  const property = fc.property(policies, scopes, entries, (access, scope, limits) => {
    const requests = limits.operations.flatMap((each) => limits.streams.map((pattern) => [each, pattern] as const));
    fc.pre(requests.every((request) => isInScope(scope, ...request)));
    const token = { ...anonymous, name: "token:1", limits, creator: { ...user, scope: scopeForToken(scope, limits) } };
    assertNoMore(access, token, { ...user, scope });
    assert.ok(requests.every((request) => isWithin(token, ...request)));
  });
  await fc.assert(property, runs);
});
