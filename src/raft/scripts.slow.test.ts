/**
 * Runs the scripts in `testdata/`, which together describe the protocol. Each shows a rule, or a scenario that explains
 * why a rule is needed. The part below `----` is the expected output. `UPDATE_SCRIPTS=1` rewrites it: review the diff.
 * `testdata/commands.ts` lists the commands.
 * `why/` has the numbered scenarios behind the rules. The missing numbers are tested elsewhere:
 * - 7 (ii and iii), 8, 28, and the part of 5 about deleted files: in the tests of the log. Memory of groups:
 *   `memory.slow.test.ts`.
 * - 9, 13, 23 and 31: in the stream layer. 9 and 13 are scripted simulator runs (`test/sim/steered-runs.test.ts`).
 * - 24: `bootstrap.test.ts`.
 * - 14 (duplicates of forwarded requests) and 15 (the cluster's own log) concern parts above the core.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { Session } from "./testdata/commands.ts";
import { readScript, type Script, writeScript } from "./testdata/script.ts";

const folder = fileURLToPath(new URL("./testdata/", import.meta.url));
/** A script takes milliseconds. The long timeout is for busy machines. */
const timeoutMs = 60_000;
const rewrites = process.env["UPDATE_SCRIPTS"] === "1";

for (const part of ["rules", "why", "cases"]) {
  describe(part, () => {
    const files = fs.readdirSync(`${folder}${part}`).sort();
    for (const file of files) {
      const path = `${folder}${part}/${file}`;
      const script = readScript(fs.readFileSync(path, "utf8"));
      test(`${file.replace(".txt", "")}: ${script.title}`, { timeout: timeoutMs }, () => {
        const found = run(script);
        if (rewrites) fs.writeFileSync(path, writeScript(found));
        else assert.equal(writeScript(found), writeScript(script));
      });
    }
  });
}

function run(script: Script): Script {
  const session = new Session();
  const blocks = script.blocks.map((block) => ({
    ...block,
    output: block.lines.flatMap((line) => line.commands.flatMap((command) => doOne(session, command, line.text))),
  }));
  return { ...script, blocks };
}

function doOne(session: Session, command: string, line: string): string[] {
  try {
    return session.run(command);
  } catch (error) {
    throw new Error(`at "${line}"`, { cause: error });
  }
}
