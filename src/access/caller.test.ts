import assert from "node:assert/strict";
import { test } from "node:test";
import { fromCreator, toToken } from "../wire/catalogue.ts";
import { Access } from "./access.ts";
import { type Caller, decodeCaller, encodeCaller } from "./caller.ts";
import type { Subject } from "./subject.ts";

const plain: Subject = {
  name: 'jwt:i:50% "ü", 😀\x7f',
  roles: ["a b"],
  isAdministrator: false,
  claims: { org: "\ud800" },
};
const scoped: Subject = { ...plain, scope: [{ operations: ["view"], streams: ["a"] }] };
const subjects = [plain, scoped, { ...plain, scope: [] }];

test("a caller reaches another node unchanged, in printable ASCII", () => {
  for (const subject of subjects) {
    const caller = { subject, expiresAtMicros: 1 };
    assert.match(encodeCaller(caller), /^[!-~]+$/);
    assert.deepEqual(decodeCaller(encodeCaller(caller)), caller);
  }
});

test("an older node reads a caller with a scope as another subject, which may do nothing", () => {
  const readByOlder = (subject: Subject): Caller =>
    JSON.parse(decodeURIComponent(encodeCaller({ subject, expiresAtMicros: 1 })));
  assert.deepEqual(readByOlder(plain).subject, plain);
  const { subject } = readByOlder(scoped);
  const access = new Access({
    roles: new Map(),
    rules: [{ subject: "*", allow: ["view", "observe"], streams: ["*"] }],
  });
  assert.notEqual(subject.name, scoped.name);
  assert.equal(access.rightsOf(subject).size, 0);
});

test("a stored creator keeps its claims and its scope, even an empty one", () => {
  const token = {
    id: "1",
    secretHash: new Uint8Array(),
    operations: [],
    streams: [],
    createdMicros: 0,
    expiresMicros: 1,
  };
  for (const creator of subjects) assert.deepEqual(fromCreator(toToken({ ...token, creator }).creator), creator);
});
