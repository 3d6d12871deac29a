import assert from "node:assert/strict";
import { test } from "node:test";
import { nearest } from "./picker.ts";

test("a read goes to a follower, unless only the leader is in the client's region", () => {
  const node = (url: string, region: string) => ({ url, region, latencyMs: 1, openCalls: 0 });
  const [leader, near, far] = [node("a", "ams"), node("b", "ams"), node("c", "syd")];
  const call = { kind: "read", stream: "s", leader } as const;
  assert.equal(nearest("ams")(call, [leader, near, far]), near);
  assert.equal(nearest("ams")(call, [leader, far]), leader);
});
