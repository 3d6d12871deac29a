/**
 * AccessService with each protocol and library, on a standalone node.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { allCallers, type Caller, callerKinds } from "../support/callers.ts";
import { startTestNode, type TestNode } from "../support/test-node.ts";

let node: TestNode;
let callers: Caller[] = [];
/** Without this rule, the policy would lock out the callers. */
const administrator = { subject: "anonymous", allow: ["administer"] };
/** The version of the policy after the last change. */
let version = 0;

before(async () => {
  node = await startTestNode();
  callers = allCallers(node.url);
});
after(async () => {
  for (const caller of callers) caller.close();
  await node.close();
});

for (const [number, { name }] of callerKinds().entries())
  describe(name, () => {
    const call = async (rpc: string, request: JsonObject) => {
      const caller = callers[number];
      assert.ok(caller);
      const { answers, error } = await caller.call(`AccessService/${rpc}`, request);
      return error === undefined ? answers[0] : { reason: error.detail?.reason, field: error.detail?.field };
    };

    test("sets, returns and explains the policy", async () => {
      const rule = { subject: `cert:${number}`, allow: ["read"], streams: ["orders/*"] };
      const lines = [
        ...["{", '  "roles": {},', '  "rules": ['],
        `    { "subject": "${rule.subject}", "allow": ["read"], "streams": ["orders/*"] },`,
        ...['    { "subject": "anonymous", "allow": ["administer"] }', "  ]", "}", ""],
      ];
      const json = lines.join("\n");
      const policy = JSON.stringify({ rules: [rule, administrator] });
      const set = await call("SetPolicy", { policy, expectedVersion: version });
      version += 1;
      assert.deepEqual(set, { policy: { version: String(version), json } });
      assert.deepEqual(await call("GetPolicy", {}), set);
      assert.deepEqual(await call("CheckAccess", { subject: rule.subject, operation: "read", stream: "orders/eu" }), {
        ...{ allowed: true, why: `rules[0] allows "cert:${number}" to read "orders/*"`, rule: 0 },
        policyVersion: String(version),
      });
    });

    const large = JSON.stringify({
      rules: Array.from({ length: 1000 }, () => ({ subject: `cert:${"x".repeat(216)}`, allow: ["observe"] })),
    });
    const rejected: { name: string; rpc: string; request: JsonObject; reason: Reason; field: string }[] = [
      {
        name: "a policy whose expected version is not the current one",
        rpc: "SetPolicy",
        request: { policy: JSON.stringify({ rules: [administrator] }), expectedVersion: 1000 },
        ...{ reason: Reason.POLICY_CHANGED, field: "" },
      },
      {
        name: "a policy that locks out its author",
        rpc: "SetPolicy",
        request: { policy: '{"rules":[]}' },
        ...{ reason: Reason.CLUSTER_REFUSED, field: "" },
      },
      {
        name: "text that is not a policy",
        rpc: "SetPolicy",
        request: { policy: "rules" },
        ...{ reason: Reason.INVALID_FIELD, field: "policy" },
      },
      {
        name: "an invalid rule, and names the field",
        rpc: "SetPolicy",
        request: { policy: '{"rules":[{"subject":"cert:a","allow":["observe","write"]}]}' },
        ...{ reason: Reason.INVALID_FIELD, field: "rules[0].allow[1]" },
      },
      {
        name: "a policy that is too long in its stored form",
        rpc: "SetPolicy",
        request: { policy: large },
        ...{ reason: Reason.LIMIT, field: "policy" },
      },
      {
        name: "an access check for an operation that doesn't exist",
        rpc: "CheckAccess",
        request: { subject: "cert:a", operation: "write", stream: "a" },
        ...{ reason: Reason.INVALID_FIELD, field: "operation" },
      },
    ];
    for (const { name: what, rpc, request, reason, field } of rejected) {
      test(`rejects ${what}`, async () => {
        assert.deepEqual(await call(rpc, request), { reason, field });
      });
    }
  });
