import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { create, type DescFile, fromBinary, toBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { startTestNode } from "../protocols/support/test-node.ts";
import { bundlePage, createWebApp } from "../support/web-app.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
const generated = path.join("src", "wire", "gen", "tailrace", "v1");

const folder = createWebApp();

test("a page that appends and follows loads less than 56 KB, and no server-only modules", {
  timeout: 60_000,
}, async () => {
  const code = bundlePage(folder, 'export { connect, json } from "tailrace/client/page";\n');
  assert.ok(gzipSync(code).length < 56_000, `${gzipSync(code).length} bytes`);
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

test("the full client takes less than 67 KB", { timeout: 60_000 }, () => {
  const bytes = gzipSync(bundlePage(folder, 'export { connect, json } from "tailrace/client";')).length;
  assert.ok(bytes < 67_000, `${bytes} bytes`);
});

test("a function that receives pushes loads less than 3 KB", { timeout: 60_000 }, () => {
  const bytes = gzipSync(bundlePage(folder, 'export { json, pushHandler } from "tailrace/client/push";')).length;
  assert.ok(bytes < 3_000, `${bytes} bytes`);
});

test("a page doesn't load the exports that it doesn't import", { timeout: 60_000 }, () => {
  const codeOf = (names: string) => bundlePage(folder, `export { ${names} } from "tailrace/client";`);
  assert.doesNotMatch(codeOf("connect"), /ES256|"administer"/);
  // Not compressed, because other short names change the compressed size by more than a small export does.
  const basic = codeOf("connect, json").length;
  for (const [name, bytesMin] of Object.entries({
    Appender: 3000,
    offlineOutbox: 3000,
    signToken: 5000,
    protobuf: 40,
  })) {
    const added = codeOf(`connect, json, ${name}`).length - basic;
    assert.ok(added > bytesMin, `${name} adds only ${added} bytes, so the page has it anyway`);
  }
  for (const [name, bytesMax] of Object.entries({ json: 2500, RequestError: 12_000 })) {
    const bytes = gzipSync(codeOf(name)).length;
    assert.ok(bytes < bytesMax, `${name} takes ${bytes} bytes`);
  }
});

test("the build preserves the descriptors of messages and services", async () => {
  for (const name of fs.readdirSync(path.join(root, generated))) {
    const files = [root, path.join(folder, "node_modules", "tailrace")].map(async (from) => {
      const exported = Object.entries(await import(path.join(from, generated, name)));
      return exported.find(([key]) => key.startsWith("file_"))?.[1] as DescFile;
    });
    const [source, built] = await Promise.all(files);
    assert.ok(source && built && source !== built);
    assert.deepEqual(described(built), described(source));
    // Reflection sends these bytes. The options of a file are only for code generators.
    const sent = ({ proto: { $typeName, ...fields } }: DescFile) => {
      const bytes = toBinary(FileDescriptorProtoSchema, create(FileDescriptorProtoSchema, fields));
      return { ...fromBinary(FileDescriptorProtoSchema, bytes), options: undefined };
    };
    assert.deepEqual(sent(built), sent(source));
  }
});

/** The descriptors of a file without their cycles: a reference is replaced with the name of its target. */
function described(file: DescFile): unknown {
  const references = ["parent", "file", "oneof", "message", "enum", "input", "output", "dependencies"];
  const show = (name: string, value: unknown) => {
    if (name === "proto") return undefined;
    if (references.includes(name)) return value && String(value);
    if (typeof value === "function") return name === "toString" ? "a function" : String(value());
    const isDescriptor = value instanceof Object && "kind" in value;
    return isDescriptor ? { ...value, shownAs: String(value) } : value;
  };
  return JSON.parse(JSON.stringify(file, show));
}
