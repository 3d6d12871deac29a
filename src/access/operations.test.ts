import assert from "node:assert/strict";
import * as fs from "node:fs";
import { describe, test } from "node:test";
import { type DescFile, type DescMessage, type DescMethod, ScalarType } from "@bufbuild/protobuf";
import { pagePaths } from "../server/front/pages/pages.ts";
import { pageOperations, type Requirement, restRpcs, rpcRequirements } from "./operations.ts";

const generated = new URL("../wire/gen/tailrace/v1/", import.meta.url);
const modules = await Promise.all(
  fs.readdirSync(generated).map((name) => import(new URL(name, generated).href) as Promise<Record<string, unknown>>),
);
const methods = modules
  .flatMap((exported) => Object.values(exported))
  .filter(isFile)
  .flatMap((file) => file.services)
  .flatMap((service) => service.methods)
  .map((method) => ({ path: `/${method.parent.typeName}/${method.name}`, method }));

describe("every route to the data has a requirement", () => {
  test("all RPCs, and no others", () => {
    assert.ok(methods.length > 0);
    assert.deepEqual([...rpcRequirements.keys()].sort(), methods.map(({ path }) => path).sort());
  });

  for (const { path, method } of methods) {
    test(`${path} names its stream in a field that exists`, () => {
      const requirement = rpcRequirements.get(path);
      assert.ok(requirement, `add ${path} to rpcRequirements, and to the table in docs/access.md`);
      if (requirement.of === "request" || requirement.of === "response") {
        assert.ok(isTextField(requirement, method), requirement.field);
      }
    });
  }

  test("all REST routes, and no others", () => {
    const source = fs.readFileSync(new URL("../server/front/rest/routes.ts", import.meta.url), "utf8");
    const routes = new Set([...source.matchAll(/"(rest\/\w+)"/g)].map(([, route]) => route));
    // These concern only the caller's own credential, or return an error.
    for (const route of ["rest/begin_session", "rest/end_session", "rest/unknown"]) routes.delete(route);
    assert.deepEqual([...restRpcs.keys()].sort(), [...routes].sort());
    assert.deepEqual(
      [...restRpcs.values()].filter((path) => !rpcRequirements.has(path)),
      [],
    );
  });

  test("all pages, and no others", () => {
    assert.deepEqual([...pageOperations.keys()].sort(), [...pagePaths].sort());
  });

  test("the table in docs/access.md matches", () => {
    const page = fs.readFileSync(new URL("../../docs/access.md", import.meta.url), "utf8");
    const rows = [...page.matchAll(/^\| `(\w+\/\w+)` \|[^|]*\| (?:`(\w+)`|none) \| (.*) \|$/gm)];
    const expected = [...rpcRequirements].map(([path, requirement]) => {
      const rpc = path.replace("/tailrace.v1.", "");
      if (requirement.of === "caller") return [rpc, undefined, "the caller's own tokens"];
      return [rpc, requirement.operation, requirement.of === "cluster" ? "the cluster" : `\`${requirement.field}\``];
    });
    assert.deepEqual(
      rows.map(([, path, operation, field]) => [path, operation, field?.replace(/,.*/, "")]),
      expected,
    );
  });
});

function isFile(value: unknown): value is DescFile {
  return typeof value === "object" && value !== null && "kind" in value && value.kind === "file";
}

function isTextField({ of, field }: Extract<Requirement, { of: "request" | "response" }>, method: DescMethod): boolean {
  let message: DescMessage | undefined = of === "request" ? method.input : method.output;
  const names = field.split(".");
  const last = names.pop();
  for (const name of names) message = message?.fields.find((each) => each.name === name)?.message;
  return (
    message?.fields.some(
      ({ name, fieldKind, scalar }) => name === last && fieldKind === "scalar" && scalar === ScalarType.STRING,
    ) ?? false
  );
}
