/** Access to the usage of quotas. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { parsePolicy } from "../../../src/access/policy.ts";
import { Quotas } from "../../../src/stream/quotas/quotas.ts";
import { quotaIn } from "../../../src/wire/quota.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { askRpc, Credentials, startSecuredNode } from "../support/secured-node.ts";

const folder = temporaryFolder();

test("only a caller who may view a prefix causes a poll for its usage", async (t) => {
  const known = await Credentials.create(folder);
  const rules = [{ subject: "role:al", allow: ["read"], streams: ["u/al/*"] }];
  const node = await startSecuredNode(known, parsePolicy(JSON.stringify({ rules })));
  t.after(() => node.close());
  const al = await known.token("al", { roles: ["al"] });
  t.mock.method(Quotas.prototype, "usageOf", (prefix: string) => [{ quota: quotaIn(), prefix, streams: 0, bytes: 0 }]);
  const { mock } = t.mock.method(Quotas.prototype, "refresh");
  await askRpc(node.url, "StreamService/GetQuotaUsage", { prefix: "u/bo/" }, al);
  assert.equal(mock.callCount(), 0);
  await askRpc(node.url, "StreamService/GetQuotaUsage", { prefix: "u/al/" }, al);
  assert.equal(mock.callCount(), 1);
});
