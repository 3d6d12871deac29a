/** Programs that were written for a released client work unchanged. */

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import {
  fifthReleasedCommit,
  fourthReleasedCommit,
  needsRelease,
  repository,
  secondReleasedCommit,
  unpackReleased,
} from "../support/released.ts";
import { waitMaxMs } from "../support/until.ts";

const program = path.join("test", "client", "support", "released-program.ts");
const reasonsFile = path.join("src", "wire", "gen", "tailrace", "v1", "error_pb.ts");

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

for (const commit of variantsOf([fifthReleasedCommit, fourthReleasedCommit, secondReleasedCommit])) {
  describe(`the client of ${commit}`, needsRelease(commit), () => {
    const released = temporaryFolder();
    before(() => {
      unpackReleased(released, commit);
      fs.copyFileSync(path.join(repository, program), path.join(released, program));
    });

    test("has no export, option or member that the current client lacks", { timeout: 300_000 }, (t) => {
      const current = entriesOf(repository);
      const exported = [...entriesOf(released)].map(([entry, file], at) => {
        const now = current.get(entry) ?? assert.fail(`the package has lost the entry ${entry}`);
        const lists = fs.readFileSync(file, "utf8").matchAll(/^export (?:(?:type )?\{(.*?)\}|(?:async )?\w+ (\w+))/gms);
        const names = [...lists].flatMap(([, list, single = ""]) => (list ?? single).match(/\w+(?=\s*(?:,|$))/g) ?? []);
        return `
        export type { ${[...new Set(names)].map((name) => `${name} as ${name}${at}`).join()} } from "${now}";
        export type Values${at} = Fits<keyof typeof import("${file}"), keyof typeof import("${now}")>;`;
      });
      // A new reason widens the errors that callbacks get. That breaks no program, which has only one copy of the type.
      const [reasons, oldReasons] = [path.join(released, reasonsFile), path.join(released, `${reasonsFile}.old.ts`)];
      fs.renameSync(reasons, oldReasons);
      t.after(() => fs.renameSync(oldReasons, reasons));
      fs.copyFileSync(path.join(repository, reasonsFile), reasons);
      const checks = `
      import type { Reason as OldReason } from "${oldReasons}";
      import type { Reason as NewReason } from "${reasons}";
      import type * as Old from "./src/client/index.ts";
      import type * as New from "${path.join(repository, "src/client/index.ts")}";
      type Fits<Part extends Whole, Whole> = [Part, Whole];
      ${exported.join("\n")}
      export type Checks = [
        Fits<keyof typeof OldReason, keyof typeof NewReason>,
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
      const { signal, stdout, stderr } = spawnSync(compiler, ["-p", "."], { cwd: released, encoding: "utf8" });
      // The release's own sources lack their generated console and the types of their optional peers.
      const errors = stdout.split("\n").filter((line) => /^\S/.test(line) && !line.startsWith("src/"));
      assert.deepEqual([signal, stderr, errors], [null, "", []], stdout);
    });

    test("and the current client give a program the same results", { timeout: 300_000 }, async () => {
      const node = await startNode({ data: path.join(released, "data") });
      try {
        const outputWith = (sources: string, prefix: string) =>
          execFileSync(process.execPath, [path.join(sources, program), node.url, prefix], {
            encoding: "utf8",
            timeout: waitMaxMs,
          });
        const expected = outputWith(released, "old/");
        assert.match(expected, /^services: .*STREAM_NOT_FOUND/m);
        assert.equal(outputWith(repository, "new/"), expected);
      } finally {
        await node.end("SIGTERM");
      }
    });
  });
}

/** The source file of each entry point of the package. */
function entriesOf(checkout: string): Map<string, string> {
  const { exports } = JSON.parse(fs.readFileSync(path.join(checkout, "package.json"), "utf8"));
  const sourceOf = (built: string) => path.join(checkout, built.replace(/dist(.*)\.js$/, "src$1.ts"));
  return new Map(Object.entries<{ default: string }>(exports).map(([name, entry]) => [name, sourceOf(entry.default)]));
}
