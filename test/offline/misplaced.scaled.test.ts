/**
 * Segments with wrong names, as after a restore. verify reports the right path of each and counts none as lost, and
 * repair renames them first.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { once } from "../format/both-readers.ts";
import { runCli } from "../support/cli.ts";
import { variantsOf } from "../support/long.ts";
import { copied, fingerprint, flip, largeRecords, nowhere, segmentsOf, stoppedFolder, swap } from "./folders.ts";

const timeout = 120_000;

interface Files {
  /** Segments of the stream "large". */
  readonly first: string;
  readonly second: string;
  readonly last: string;
  /** Folder of the stream "small", which has no segment yet. */
  readonly small: string;
}

interface Case {
  readonly name: string;
  readonly misplace: (data: string, files: Files) => void;
  /** Each file that is renamed, and its right name. */
  readonly renames: (files: Files) => Record<string, string>;
  /** Records of the stream that the repair keeps; all by default. */
  readonly kept?: number;
  /** Records that verify reports as lost. */
  readonly lost?: number;
  /** Whether another file had one of the right names. */
  readonly hasQuarantine?: boolean;
}

const cases: readonly Case[] = [
  {
    name: "two swapped names, including the first segment's",
    misplace: (data, { first, second }) => swap(data, first, second),
    renames: ({ first, second }) => ({ [first]: second, [second]: first }),
  },
  {
    name: "three names in a cycle, with their index files",
    misplace: (data, { first, second, last }) => {
      for (const kind of ["log", "index"]) {
        const [one, two, three] = [first, second, last].map((name) => name.replace(/log$/, kind));
        swap(data, one ?? "", two ?? "");
        if (fs.existsSync(path.join(data, three ?? ""))) swap(data, two ?? "", three ?? "");
      }
    },
    renames: ({ first, second, last }) => ({ [first]: second, [second]: last, [last]: first }),
  },
  {
    name: "a segment whose name is not a segment name",
    misplace: (data, { second }) => fs.renameSync(path.join(data, second), path.join(data, numbered(second, 8))),
    renames: ({ second }) => ({ [numbered(second, 8)]: second }),
  },
  {
    name: "a segment that an interrupted repair left under a temporary name",
    misplace: (data, { first }) => fs.renameSync(path.join(data, first), path.join(data, path.dirname(first), "x")),
    renames: ({ first }) => ({ [path.join(path.dirname(first), "x")]: first }),
  },
  {
    name: "a segment in another stream's folder",
    misplace: (data, { last, small }) => {
      fs.mkdirSync(path.join(data, small), { recursive: true });
      fs.renameSync(path.join(data, last), path.join(data, small, path.basename(last)));
    },
    renames: ({ last, small }) => ({ [path.join(small, path.basename(last))]: last }),
  },
  {
    name: "a segment that was moved away and replaced by a copy of another one",
    misplace: (data, { first, second }) => {
      fs.renameSync(path.join(data, second), path.join(data, numbered(second, 8)));
      fs.copyFileSync(path.join(data, first), path.join(data, second));
    },
    renames: ({ second }) => ({ [numbered(second, 8)]: second }),
    hasQuarantine: true,
  },
  {
    name: "swapped names, and the last segment overwritten by a copy",
    misplace: (data, { first, second, last }) => {
      fs.copyFileSync(path.join(data, first), path.join(data, last));
      swap(data, first, second);
    },
    renames: ({ first, second }) => ({ [first]: second, [second]: first }),
    kept: 8,
    lost: 2,
    hasQuarantine: true,
  },
];

function numbered(segment: string, index: number): string {
  return path.join(path.dirname(segment), `${String(index).padStart(20, "0")}.log`);
}

const stopped = {
  "after a clean stop": once(() => stoppedFolder("SIGTERM")),
  "after a kill": once(() => stoppedFolder("SIGKILL")),
};

for (const [when, make] of Object.entries(stopped)) {
  // The kind of stop changes only what the journal knows of the last segment.
  const chosen = when === "after a kill" ? cases : cases.filter(({ name }) => /cycle|last segment/.test(name));
  describe(`misplaced segments are reported and renamed ${when}`, () => {
    for (const { name, misplace, renames, kept = largeRecords, lost = 0, hasQuarantine = false } of variantsOf(
      chosen,
    )) {
      test(name, { timeout }, async () => {
        const folder = await make();
        const data = copied(folder.data);
        const [first = "", second = "", last = ""] = segmentsOf(data, folder.large);
        const contents = [first, second, last].map((file) => fs.readFileSync(path.join(data, file)));
        const files = { first, second, last, small: `groups/${folder.small}/1` };
        misplace(data, files);
        const before = fingerprint(data);

        const { stdout, code } = await runCli(nowhere, ["verify", data, "--json"]);
        const report: {
          records: number;
          findings: { file: string; rightFile?: string; lost?: { firstOffset: number; endOffset: number } }[];
        } = JSON.parse(stdout.toString());
        const named = report.findings.flatMap(({ file, rightFile }) => (rightFile ? [[file, rightFile]] : []));
        const lostRecords = report.findings.map((one) => (one.lost ? one.lost.endOffset - one.lost.firstOffset : 0));
        assert.deepEqual(Object.fromEntries(named), renames(files));
        assert.deepEqual([code, lostRecords.reduce((sum, records) => sum + records, 0)], [1, lost]);

        const plan = (await runCli(nowhere, ["repair", data])).stdout.toString();
        for (const [from, to] of Object.entries(renames(files))) assert.ok(plan.includes(`rename ${from} to ${to}\n`));
        assert.equal(plan.includes("The repair loses nothing"), lost === 0);
        assert.match(plan, /Nothing was changed/);
        assert.deepEqual(fingerprint(data), before);

        const repaired = await runCli(nowhere, ["repair", data, "--accept-loss"]);
        assert.deepEqual([repaired.code, repaired.stderr], [0, ""]);
        assert.match(repaired.stdout.toString(), /^repaired: the folder is intact/m);
        assert.equal(fs.existsSync(path.join(data, "aside")), hasQuarantine);
        const whole = await runCli(nowhere, ["verify", data, "--json"]);
        const after: typeof report = JSON.parse(whole.stdout.toString());
        assert.equal(whole.code, 0);
        // After a loss, the catalogue has two more records: the feature and the branch.
        assert.equal(after.records, report.records + (/retention and expiry: paused/.test(plan) ? 2 : 0));
        assert.deepEqual(
          after.findings.filter(({ file }) => file.endsWith(".index")),
          [],
        );
        const left = segmentsOf(data, folder.large).map((file) => fs.readFileSync(path.join(data, file)));
        assert.deepEqual(left, kept === largeRecords ? contents : contents.slice(0, 2));
      });
    }
  });
}

test("swapped names don't hide a corrupt batch", { timeout }, async () => {
  const folder = await stopped["after a clean stop"]();
  const data = copied(folder.data);
  const [first = "", second = ""] = segmentsOf(data, folder.large);
  flip(data, second, 400_000);
  swap(data, first, second);
  const { stdout } = await runCli(nowhere, ["verify", data]);
  assert.match(stdout.toString(), /lost from stream "large" .*offsets 5 to 9 \(5 records\)/);
  assert.match(stdout.toString(), /corrupt in 3 places/);
  const done = await runCli(nowhere, ["repair", data, "--accept-loss"]);
  assert.equal(done.code, 0);
  assert.match(done.stdout.toString(), /^rename .*\n.*rename [\s\S]*stream "large" .*offsets below 5/m);
});
