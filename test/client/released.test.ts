/** Programs that were written for the client of 1e7a800 work unchanged. */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { needsRelease, repository, secondReleasedCommit, unpackReleased } from "../support/released.ts";

const released = temporaryFolder();
const program = path.join("test", "client", "support", "released-program.ts");
const entries = ["index", "http2"].map((name) => path.join("src", "client", `${name}.ts`));

/** Types whose values a program writes. The current client must accept each value that the release accepted. */
const written = [
  ...["AppendConditions", "AppendOptions", "Codec<string>", "From", "NewRecord<string>", "Numbering", "Picker"],
  ...["PrefixReadOptions", "ReadOptions", "StreamReadOptions", "TokenSource", "WorkOptions"],
];
/** Types whose values a program is given. They must still have each member. */
const given = [
  ...["Appended", "Appender", "AppendError", "Cursor", "LeasedRecord<string>", "NodeClient", "RecordOfStream<string>"],
  ...["RequestError", "StoredRecord<string>", "Stream<string>", "Tailrace"],
];

describe("the client of 1e7a800", needsRelease(secondReleasedCommit), () => {
  before(() => {
    unpackReleased(released, secondReleasedCommit);
    fs.copyFileSync(path.join(repository, program), path.join(released, program));
  });

  test("has no export, option or member that the current client lacks", { timeout: 120_000 }, () => {
    const exported = entries.map((entry) => {
      const source = fs.readFileSync(path.join(released, entry), "utf8");
      const lists = [...source.matchAll(/^export (?:(?:type )?\{(.*?)\}|\w+ (\w+))/gms)];
      const names = lists.flatMap(([, list, single = ""]) => (list ?? single).match(/\b(?!type\b)\w+/g) ?? []);
      assert.ok(names.length > 1);
      return `export type { ${names.join()} } from "${path.join(repository, entry)}";`;
    });
    const checks = `
      import type * as Old from "./src/client/index.ts";
      import type * as New from "${path.join(repository, "src/client/index.ts")}";
      type Fits<Part extends Whole, Whole> = [Part, Whole];
      ${exported.join("\n")}
      export type Checks = [
        Fits<keyof typeof Old, keyof typeof New>,
        ${written.map((type) => `Fits<Old.${type}, New.${type}>,`).join("\n")}
        ${[...written, ...given, "ConnectOptions", "AppenderOptions<never>", "FollowOptions"]
          .map((type) => `Fits<keyof Old.${type}, keyof New.${type}>,`)
          .join("\n")}
      ];`;
    fs.writeFileSync(path.join(released, "checks.ts"), checks);
    const config = {
      extends: path.join(repository, "tsconfig.json"),
      compilerOptions: {
        rewriteRelativeImportExtensions: false,
        typeRoots: [path.join(repository, "node_modules", "@types")],
      },
      include: ["checks.ts", program, path.join(repository, program)],
    };
    fs.writeFileSync(path.join(released, "tsconfig.json"), JSON.stringify(config));
    const compiler = path.join(repository, "node_modules", ".bin", "tsc");
    const { status, stdout } = spawnSync(compiler, ["-p", released], { encoding: "utf8" });
    assert.equal(status, 0, stdout);
  });

  test("and the current client give a program the same results", { timeout: 60_000 }, async () => {
    const node = await startNode({ data: path.join(released, "data") });
    try {
      const outputWith = (sources: string, prefix: string) =>
        execFileSync(process.execPath, [path.join(sources, program), node.url, prefix], {
          encoding: "utf8",
          timeout: 25_000,
        });
      const expected = outputWith(released, "old/");
      assert.match(expected, /^services: .*STREAM_NOT_FOUND/m);
      assert.equal(outputWith(repository, "new/"), expected);
    } finally {
      await node.end("SIGTERM");
    }
  });
});
