/** The tests of access try every route of these tables, and docs/reference/rpc.md shows them. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { Registry } from "prom-client";
import { createPages } from "../../../src/server/front/pages/pages.ts";
import { routes } from "../../../src/server/front/rest/routes.ts";
import { operation, operationsOf } from "../../../src/server/service/operation.ts";
import { LeaseService } from "../../../src/wire/gen/tailrace/peer/v1/peer_pb.ts";
import { allRpcs, pageOperations, restRpcs, rpcRequirements } from "../support/all-rpcs.ts";

test("every RPC of every service has an operation", () => {
  assert.ok(allRpcs.size > 0);
  assert.deepEqual([...rpcRequirements.keys()].sort(), [...allRpcs.keys()].sort());
});

test("every REST route needs the permission of its RPC", () => {
  const endpoints = Object.values(routes).flatMap((byMethod) =>
    Object.values(byMethod).map(({ endpoint }) => endpoint),
  );
  assert.deepEqual(Object.fromEntries(endpoints.map(({ name, needs }) => [name, needs])), {
    ...Object.fromEntries([...restRpcs].map(([route, rpc]) => [route, rpcRequirements.get(rpc)])),
    "rest/begin_session": { of: "admission" },
    "rest/end_session": { of: "address" },
  });
});

test("the tests know every page, and its permission", () => {
  const pages = [...createPages(new Registry(), "").values()];
  const needed = pages.map(({ name, needs }) => [name, "operation" in needs ? needs.operation : "everybody"]);
  assert.deepEqual(Object.fromEntries(needed), Object.fromEntries(pageOperations));
});

test("the table in docs/reference/rpc.md has the permissions that the operations declare", () => {
  const page = fs.readFileSync(new URL("../../../docs/reference/rpc.md", import.meta.url), "utf8");
  const rows = page
    .split("\n## ")
    .flatMap((section) =>
      [...section.matchAll(/^\| `(\w+)`.* \| (?:`(\w+)`|none)(?: and `\w+`)?( on [^,|]+|, filtered)?[^|]* \|$/gm)].map(
        ([, rpc, needed, scope]) => [`/tailrace.v1.${section.split("\n")[0]}/${rpc}`, needed, scope],
      ),
    );
  const expected = [...rpcRequirements].map(([path, requirement]) => {
    if (requirement.of === "caller" || requirement.of === "identity") return [path, undefined, undefined];
    if (requirement.of === "subscription") return [path, requirement.operation, " on its streams"];
    if (requirement.of === "parts") return [path, requirement.operation, " on each stream"];
    if (requirement.of === "response") return [path, requirement.operation, ", filtered"];
    return [path, requirement.operation, "field" in requirement ? ` on \`${requirement.field}\`` : undefined];
  });
  assert.deepEqual(rows.sort(), expected.sort());
});

/** Never called. The type check fails if one of these mistakes compiles. */
export function mistakes(run: () => never): void {
  const needs = { of: "cluster", operation: "administer" } as const;
  // @ts-expect-error An RPC has no operation.
  operationsOf(LeaseService, { leaseRecords: { needs, run } });
  // @ts-expect-error An operation declares no permission.
  operationsOf(LeaseService, { leaseRecords: { needs, run }, endRoutes: { run }, rewindConsumers: { needs, run } });
  const onStream = { of: "request", operation: "read", field: "stream" } as const;
  // @ts-expect-error The request has no field that names a stream.
  operation<{ name: string }, never>(LeaseService.method.endRoutes, { needs: onStream, run });
}
