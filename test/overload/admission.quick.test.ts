/** What a node checks before it gives a call any memory. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http2 from "node:http2";
import { after, before, test } from "node:test";
import { gzipSync } from "node:zlib";
import { parsePolicy } from "../../src/access/policy.ts";
import { rawRequest } from "../protocols/support/raw-call.ts";
import {
  ask,
  type Credential,
  Credentials,
  issuer,
  type SecuredNode,
  startSecuredNode,
} from "../protocols/support/secured-node.ts";
import { ampleBudgets } from "../support/ample-budgets.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendsTo, type FrontRequest } from "./support/fronts.ts";

const folder = temporaryFolder();
let known: Credentials;
let node: SecuredNode;

before(async () => {
  known = await Credentials.create(folder);
  const rules = ["anonymous", `jwt:${issuer}:*`].map((subject) => ({ subject, allow: ["view"], streams: ["s"] }));
  const budgets = { ...ampleBudgets, callsMaxBytes: 1 << 20 };
  node = await startSecuredNode(known, parsePolicy(JSON.stringify({ rules })), { budgets });
  await node.streams.getForAppend("s");
});
after(() => node.close());

/** The HTTP or gRPC status of a request whose body never arrives. */
async function statusOf({ path, headers }: Omit<FrontRequest, "name">, by: Credential): Promise<number> {
  const request = { path, headers: { ...headers, ...by.headers }, isOpen: true };
  const response = await rawRequest(node.url, request, http2.connect(node.url, by.tls));
  const inBody = /grpc-status: ?(\d+)/.exec(response.body.toString())?.[1];
  return Number({ ...response.headers, ...response.trailers }["grpc-status"] ?? inBody ?? response.status);
}

test("an append without a credential is rejected before its body, on every front", async () => {
  const statuses = await Promise.all(appendsTo("s", 4, gzipSync).map((request) => statusOf(request, known.none)));
  assert.deepEqual(statuses, [401, 401, 16, 16, 401, 16]);
});

test("a caller without the permission is rejected before the body, wherever the path names the stream", async () => {
  const viewer = await known.token("viewer");
  const routes = [
    "POST /v1/stream/s",
    "PUT /v1/stream/s",
    "POST /v1/streams/s/records",
    "PUT /v1/streams/s",
    "PATCH /v1/streams/s",
  ];
  for (const route of routes) {
    const [method = "", path = ""] = route.split(" ");
    assert.equal(
      await statusOf({ path, headers: { ":method": method, "content-type": "text/plain" } }, viewer),
      403,
      route,
    );
  }
});

test("open calls count with their headers, and a client that has too many leaves room for others", async () => {
  const greedy = await known.token("greedy");
  const session = http2.connect(node.url, greedy.tls);
  const headers = { ...greedy.headers, ":path": "/v1/streams/s/records?follow=true", padding: "x".repeat(50_000) };
  const statuses = [];
  for (let count = 0; count < 13; count++) {
    const [head] = await once(
      session.request(headers).on("error", () => {}),
      "response",
    );
    statuses.push(head[":status"]);
  }
  const other = await ask(node.url, { method: "GET", path: "/v1/streams/s/records" }, await known.token("other"));
  session.destroy();
  assert.deepEqual([statuses, other.status], [[...Array(11).fill(200), 429, 429], 200]);
});
