/** The .proto files can be compiled for Go and Java as they are. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as path from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("../../", import.meta.url));
const buf = path.join(root, "node_modules", ".bin", "buf");

interface ProtoFile {
  readonly name: string;
  readonly package: string;
  readonly messageType?: readonly { readonly name: string }[];
  readonly options?: Readonly<Record<string, unknown>>;
}

const output = execFileSync(buf, ["build", "--exclude-imports", "-o", "-#format=json"], {
  cwd: root,
  encoding: "utf8",
});
const { file: files } = JSON.parse(output) as { file: readonly ProtoFile[] };

describe("protoc accepts", () => {
  test("all files", () => assert.ok(files.length >= 7));

  for (const { name, package: protoPackage, messageType = [], options = {} } of files) {
    test(name, () => {
      // protoc-gen-go rejects a file without an import path.
      const [, version] = protoPackage.split(".").slice(-2);
      assert.match(String(options["goPackage"]), new RegExp(`^${protoPackage.replaceAll(".", "/")};[a-z]+${version}$`));
      // Otherwise all Java classes of a file are nested in one class named after the file, and `Error` hides
      // `java.lang.Error`.
      assert.equal(options["javaPackage"], `com.${protoPackage}`);
      assert.equal(options["javaMultipleFiles"], true);
      const outer = String(options["javaOuterClassname"]);
      assert.ok(outer.endsWith("Proto") && !messageType.some((message) => message.name === outer));
    });
  }
});
