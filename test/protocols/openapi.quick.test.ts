/** /openapi.json and the table in docs/reference/rest.md describe the routes that a node serves, and no others. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { after, test } from "node:test";
import { Validator } from "@seriousme/openapi-schema-validator";
import { Ajv2020 } from "ajv/dist/2020.js";
import { Registry } from "prom-client";
import { createPages } from "../../src/server/front/pages/pages.ts";
import { routes } from "../../src/server/front/rest/routes.ts";
import { startRealNode } from "./support/real-node.ts";

interface Operation {
  readonly parameters: readonly { readonly name: string; readonly in: string }[];
  readonly responses: Record<string, { readonly content?: Record<string, { readonly schema: object }> }>;
}

const node = await startRealNode();
after(() => node.close());
const text = await (await fetch(`${node.url}/openapi.json`)).text();
const document = JSON.parse(text);
const operations = new Map<string, Operation>(
  Object.entries<Record<string, Operation>>(document.paths).flatMap(([path, item]) =>
    Object.entries(item)
      .filter(([method]) => method !== "parameters" && method !== "head")
      .map(([method, operation]) => [`${method.toUpperCase()} ${path.replace("{name}", "NAME")}`, operation] as const),
  ),
);

const served = [
  ...[...createPages(new Registry(), "").keys()].map((path) => `GET ${path}`),
  ...Object.entries(routes).flatMap(([path, byMethod]) =>
    Object.keys(byMethod).map((method) => `${method} ${path.replace("{name}", "NAME")}`),
  ),
].sort();

test("a validator accepts the document", async () => {
  const validator = new Validator();
  assert.deepEqual(await validator.validate(JSON.parse(text)), { valid: true });
  assert.equal(validator.version, "3.1");
});

test("the document has all routes", () => {
  assert.deepEqual([...operations.keys()].sort(), served);
});

test("docs/reference/rest.md lists all routes", () => {
  const page = fs.readFileSync(new URL("../../docs/reference/rest.md", import.meta.url), "utf8");
  const [, table = ""] = /\| request \| does \|\n(.*?)\n\n/s.exec(page) ?? [];
  assert.deepEqual([...table.matchAll(/`([A-Z]+ \/[^` ]*)`/g)].map(([, route]) => route).sort(), served);
});

test("the document has the parameters that each route accepts", async () => {
  for (const [route, { parameters }] of operations) {
    const [method = "", path = ""] = route.split(" ");
    if (!path.startsWith("/v1/") || path === "/v1/session") continue;
    // The error for an unknown parameter lists the known ones.
    const accepted = new Set<string>();
    for (const query of route === "GET /v1/streams/NAME/records" ? ["x=1", "x=1&follow=true"] : ["x=1"]) {
      const { hint } = JSON.parse(await (await fetch(`${node.url}${path}?${query}`, { method })).text());
      if (hint !== "Leave it out") for (const name of hint.replace("Use ", "").split(", ")) accepted.add(name);
    }
    const described = parameters.filter((parameter) => parameter.in === "query").map(({ name }) => name);
    assert.deepEqual(described.sort(), [...accepted].sort(), route);
  }
});

test("real responses have the described status, type and fields, and no other field", async () => {
  const closed = text.replaceAll('"type":"object","properties"', '"additionalProperties":false,$&');
  const ajv = new Ajv2020({ strict: false, validateFormats: false });
  const { components } = JSON.parse(closed);
  const calls = [
    ["PUT /v1/streams/NAME", "", '{"retentionAgeS":60}', 201],
    ["PUT /v1/streams/NAME", "", '{"retentionAgeS":60}', 200],
    ["PUT /v1/streams/NAME", "", '{"retentionAgeS":61}', 409],
    ["POST /v1/streams/NAME/records", "", "text", 200],
    ["POST /v1/streams/NAME/records", "?split=lines&key_field=k&time_field=t", '{"k":1,"t":1700000000}\n{}', 200],
    ["POST /v1/streams/NAME/records", "?expected_offset=0", "text", 400],
    ["GET /v1/streams/NAME/records", "", undefined, 200],
    ["GET /v1/streams/NAME/records", "?values=json", undefined, 200],
    ["GET /v1/streams/NAME/records", "?max_bytes=999999999", undefined, 400],
    ["GET /v1/snapshots/NAME", "", undefined, 404],
    ["PUT /v1/snapshots/NAME", "?offset=2", "state", 200],
    ["GET /v1/streams/NAME", "", undefined, 200],
    ["PATCH /v1/streams/NAME/settings", "?expected_version=9", '{"retentionAgeS":70}', 400],
    ["PATCH /v1/streams/NAME", "", '{"retentionAgeS":70}', 200],
    ["GET /v1/streams", "", undefined, 200],
    ["GET /v1/cluster", "", undefined, 200],
    ["DELETE /v1/streams/NAME/records", "?before=1", undefined, 200],
    ["DELETE /v1/streams/NAME", "", undefined, 200],
  ] as const;
  for (const [route, query, body, status] of calls) {
    const [method = "", path = ""] = route.split(" ");
    const response = await fetch(node.url + path + query, { method, body: body ?? null });
    const answer = await response.json();
    assert.equal(response.status, status, `${route}${query}: ${JSON.stringify(answer)}`);
    const described = status < 400 ? operations.get(route)?.responses[status] : components.responses.Problem;
    const { schema } = described.content[response.headers.get("content-type") ?? ""];
    assert.ok(ajv.validate({ ...schema, components }, answer), `${route}${query}: ${JSON.stringify(ajv.errors)}`);
  }
});
