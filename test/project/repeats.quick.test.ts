/** The table that says which calls may be sent again covers the whole API, and the Python client agrees with it. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import { repeats, Way } from "../../src/client/transport/repeats.ts";
import { apiServices } from "../../src/server/front/rpc/public-services.ts";
import { root } from "../support/doc-pages.ts";

const methods = apiServices.flatMap((service) => service.methods);

test("each RPC has one row", () => {
  assert.deepEqual(Object.keys(repeats).sort(), methods.map(({ name }) => name).sort());
});

test("a change that may be sent again has a guard, or names a lease", () => {
  const unguarded = methods.filter(({ name, idempotency, input }) => {
    const [way = Way.once, ...guards] = repeats[name] ?? [];
    const isGuarded = guards.length > 0 || "leaseId" in input.field;
    return way !== Way.once && idempotency !== MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS && !isGuarded;
  });
  const storeNothing = ["KeepAlive", "ListStrandedObjects", "Tail", "Watch", "WatchServers"];
  assert.deepEqual(unguarded.map(({ name }) => name).sort(), storeNothing);
});

test("the Python client repeats only what the table allows, with the same guards", () => {
  const folder = path.join(root, "clients/python/src/tailrace");
  const textOf = (file: string) => fs.readFileSync(path.join(folder, file), "utf8");
  const rows = [...textOf("_repeats.py").matchAll(/"\w+Service\/(\w+)": "(\w*)"/g)];
  const sentOnce = /SENT_ONCE = \((.*?)\)/s.exec(textOf("_repeats.py"))?.[1] ?? "";
  for (const [, name = "", guard] of rows) {
    const [way, ...guards] = repeats[name] ?? [Way.once];
    assert.deepEqual([name, way !== Way.once, guards.join()], [name, !sentOnce.includes(`/${name}"`), guard]);
  }
  const files = fs.readdirSync(folder, { recursive: true, encoding: "utf8" }).filter((file) => file.endsWith(".py"));
  const called = files.flatMap((file) => [...textOf(file).matchAll(/"\w+Service\/(\w+)"/g)].map(([, name]) => name));
  assert.deepEqual(new Set(called), new Set(rows.map(([, name]) => name)));
});
