/** GetCaller tells callers who they are and what they may do. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { parsePolicy } from "../../../src/access/policy.ts";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import {
  bearer,
  type Credential,
  Credentials,
  issuer,
  RpcCaller,
  type SecuredNode,
  startSecuredNode,
} from "../support/secured-node.ts";
import { startTestNode } from "../support/test-node.ts";

const rules = [
  { subject: "role:shop", allow: ["read"], streams: ["orders/*", "orders/eu", "prices"] },
  { subject: "role:shop", allow: ["observe"] },
  { subject: "cert:other", allow: ["append"], streams: ["secret"] },
];
const policy = parsePolicy(JSON.stringify({ rules, blocked: ["cert:blocked"] }));
const accepts = { acceptsCertificates: true, acceptsTokens: true };

const folder = temporaryFolder();
let known: Credentials;
let node: SecuredNode;
let ana: Credential;
before(async () => {
  known = await Credentials.create(folder);
  node = await startSecuredNode(known, policy, { isAudited: true });
  ana = await known.token("ana", { roles: ["shop"], exp: 4_000_000_000 });
});
after(() => node.close());

/** The response, or the code of the error. */
async function callerOf(credential: Credential, url = node.url): Promise<JsonObject> {
  const client = new RpcCaller(url, "gRPC-Web", credential);
  const { answers, error } = await client.call(AccessService.method.getCaller, {});
  client.close();
  return answers[0] ?? { code: error?.code ?? "" };
}

test("a caller without a credential learns what the node accepts, and is not audited", async () => {
  assert.deepEqual(await callerOf(known.none), { subject: "anonymous", ...accepts });
  assert.deepEqual(node.audited, []);
});

test("a caller gets its own permissions, and nothing about others", async () => {
  assert.deepEqual(await callerOf(ana), {
    subject: `jwt:${issuer}:ana`,
    roles: ["shop"],
    expires: "2096-10-02T07:06:40Z",
    permissions: [
      { operation: "view", streams: ["orders/*", "prices"] },
      { operation: "read", streams: ["orders/*", "prices"] },
      { operation: "observe" },
    ],
    mayCreateTokens: true,
    ...accepts,
  });
});

test("an invalid credential and a blocked caller are rejected", async () => {
  assert.deepEqual(await callerOf(bearer(known.none, "a.b.c")), { code: "unauthenticated" });
  assert.deepEqual(await callerOf(await known.certificate("a", { state: "expired" })), { code: "unauthenticated" });
  assert.deepEqual(await callerOf(await known.certificate("blocked")), { code: "permission_denied" });
});

test("a node that may have missed a change of the policy reports only what it serves", async () => {
  try {
    node.permissions.expect(parsePolicy(JSON.stringify({ rules: [{ ...rules[0], streams: ["orders/us/*"] }] })));
    assert.deepEqual((await callerOf(ana))["permissions"], [
      { operation: "view", streams: ["orders/us/*"] },
      { operation: "read", streams: ["orders/us/*"] },
    ]);
    node.permissions.expect(undefined);
    node.permissions.know("stored");
    const { permissions, permissionsIncomplete, mayCreateTokens } = await callerOf(ana);
    assert.deepEqual(
      [permissions, permissionsIncomplete, mayCreateTokens],
      [[{ operation: "observe" }], true, undefined],
    );
    node.permissions.know("none");
    assert.deepEqual([await callerOf(ana), await callerOf(known.none)], Array(2).fill({ code: "unavailable" }));
  } finally {
    node.permissions.know("current");
  }
});

test("before the first policy, a node that authenticates allows a caller without a credential nothing", async () => {
  node.permissions.use(undefined);
  assert.deepEqual(await callerOf(known.none), { subject: "anonymous", ...accepts });
  node.permissions.use(policy);
});

test("a node without authentication and policy allows everything", async () => {
  const open = await startTestNode();
  const caller = await callerOf({ tls: {}, headers: {} }, open.url).finally(() => open.close());
  const onStreams = ["append", "view", "read", "create", "configure", "delete"];
  assert.deepEqual(caller, {
    subject: "anonymous",
    permissions: [
      ...onStreams.map((operation) => ({ operation, streams: ["*", "_*"] })),
      { operation: "observe" },
      { operation: "administer" },
    ],
    unrestricted: true,
  });
});
