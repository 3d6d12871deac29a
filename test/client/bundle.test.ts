import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import type { DescFile } from "@bufbuild/protobuf";
import { startTestNode } from "../protocols/support/test-node.ts";
import { bundlePage, createWebApp } from "../support/web-app.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
const generated = path.join("src", "wire", "gen");

const folder = createWebApp();

test("a page with the client loads less than 45 KB, and no server-only modules", { timeout: 60_000 }, async () => {
  const code = bundlePage(folder, 'export { connect, json } from "tailrace/client";\n');
  assert.ok(gzipSync(code).length < 45_000, `${gzipSync(code).length} bytes`);
  assert.ok(!/["'](?:node:|@connectrpc\/connect-node)/.test(code));

  const { connect, json } = (await import(path.join(folder, "page.js"))) as typeof import("../../src/client/index.ts");
  const node = await startTestNode();
  try {
    await using tailrace = connect(node.url);
    const stream = tailrace.stream("page", { codec: json<string>() });
    await stream.append("a", { time: new Date(0) });
    for await (const { value, time } of stream.read()) assert.deepEqual([value, time.getTime()], ["a", 0]);
  } finally {
    await node.close();
  }
});

/** The descriptors of a file, as text. */
function described({ messages, enums, services }: DescFile): string {
  const show = (name: string, value: unknown) => {
    if (name === "proto" || name === "parent" || name === "file") return undefined;
    if (name === "oneof") return (value as { name: string } | undefined)?.name;
    if (name === "message" || name === "enum" || name === "input" || name === "output") {
      return (value as { typeName: string } | undefined)?.typeName;
    }
    return value;
  };
  return JSON.stringify([messages, enums, services], show, 1);
}

test("the build preserves the descriptors of messages and services", async () => {
  const names = fs.readdirSync(path.join(root, generated), { recursive: true, encoding: "utf8" });
  for (const name of names.filter((each) => each.endsWith("_pb.ts"))) {
    const files = [root, path.join(folder, "node_modules", "tailrace")].map(async (from) => {
      const exported = Object.entries(await import(path.join(from, generated, name)));
      return exported.find(([key]) => key.startsWith("file_"))?.[1] as DescFile;
    });
    const [source, built] = await Promise.all(files);
    assert.ok(source && built && source !== built);
    assert.equal(described(built), described(source));
    // Reflection sends these.
    const fieldsOf = ({ proto }: DescFile) =>
      proto.messageType.map(({ field, oneofDecl }) => [
        field.map((each) => [each.label, Object.hasOwn(each, "oneofIndex") && oneofDecl[each.oneofIndex]?.name]),
        oneofDecl.map((oneof) => oneof.name),
      ]);
    assert.deepEqual(fieldsOf(built), fieldsOf(source));
  }
});
