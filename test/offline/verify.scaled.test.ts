/** `tailrace verify DIR` finds each kind of corruption, reports its location and the loss, and changes nothing. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { connectTo } from "../../src/cli/common/connection.ts";
import { systemHash } from "../../src/host/hash.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { writeMembers } from "../../src/log/members-file.ts";
import { BootstrapFile } from "../../src/membership/bootstrap-file.ts";
import { once } from "../format/both-readers.ts";
import { runCli } from "../support/cli.ts";
import { isLong } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { corruptions, type Lost } from "./corruptions.ts";
import { copied, fingerprint, flip, framesIn, nowhere, place, segmentsOf, stoppedFolder, sumOf } from "./folders.ts";

const timeout = 60_000;

interface Report {
  readonly whole: boolean;
  readonly cleanStop: boolean;
  readonly logs: number;
  readonly records: number;
  readonly findings: {
    readonly kind: string;
    readonly file: string;
    readonly position: number;
    readonly stream?: string;
    readonly what: string;
    readonly lost?: Lost;
  }[];
}

/** Runs the command with `--json`, and checks that the exit code matches the report. */
async function verify(data: string): Promise<Report> {
  const { code, stdout, stderr } = await runCli(nowhere, ["verify", data, "--json"]);
  assert.equal(stderr, "");
  const report: Report = JSON.parse(stdout.toString());
  assert.equal(code, report.whole ? 0 : 1);
  return report;
}

const cleanly = once(() => stoppedFolder("SIGTERM"));
const killed = once(() => stoppedFolder("SIGKILL"));

describe("verify finds a healthy folder intact and leaves it unchanged", () => {
  for (const [name, make, isClean] of [
    ["after a clean stop", cleanly, true],
    ["after kill -9", killed, false],
  ] as const) {
    test(name, { timeout }, async () => {
      const { data } = await make();
      const before = fingerprint(data);
      const report = await verify(data);
      assert.deepEqual(
        [report.whole, report.cleanStop, report.logs, report.records, report.findings],
        [true, isClean, 3, 10 + 5 + 2, []],
      );
      const { stdout, code } = await runCli(nowhere, ["verify", data]);
      assert.match(stdout.toString(), /^intact: 3 logs, \d+ batches, 17 records, .* MB\/s\n$/);
      assert.equal(code, 0);
      assert.equal((await runCli(nowhere, ["verify", data, "--quiet"])).stdout.length, 0);
      assert.deepEqual(fingerprint(data), before);
    });
  }

  test("without a lock file", { timeout }, async () => {
    const data = copied((await cleanly()).data);
    fs.rmSync(path.join(data, "lock"));
    const before = fingerprint(data);
    assert.equal((await verify(data)).whole, true);
    assert.deepEqual(fingerprint(data), before);
  });
});

describe("verify reports corruption", () => {
  for (const { name, corrupt, says } of corruptions.filter((_, at) => isLong || at % 2 === 0)) {
    test(name, { timeout }, async () => {
      const folder = await cleanly();
      const data = copied(folder.data);
      const expected = corrupt(data, folder.large, folder.small);
      const before = fingerprint(data);
      const report = await verify(data);
      const [finding, ...more] = report.findings.filter(({ kind }) => kind === "damage");
      assert.equal(report.whole, false);
      assert.deepEqual(
        more.map(({ stream, lost }) => [stream, lost !== undefined]),
        (expected.more ?? []).map((stream) => [stream, true]),
      );
      assert.equal(finding?.file, expected.file);
      assert.equal(finding?.position, expected.from);
      assert.equal(finding?.stream, expected.stream);
      assert.deepEqual(finding?.lost, expected.lost);
      assert.match(finding?.what ?? "", says);
      const { stdout } = await runCli(nowhere, ["verify", data]);
      assert.match(stdout.toString(), /^corrupt in \d+ places?: .*$/m);
      assert.ok(stdout.toString().includes(expected.file));
      assert.deepEqual(fingerprint(data), before);
    });
  }
});

describe("verify doesn't report as corruption", () => {
  test("the leftovers of a kill: bytes above a flushed position, a torn frame, an unused folder", {
    timeout,
  }, async () => {
    const { data: original, large } = await killed();
    const data = copied(original);
    const last = segmentsOf(data, large).at(-1) ?? "";
    const { size } = fs.statSync(path.join(data, last));
    fs.appendFileSync(path.join(data, last), new Uint8Array(500).fill(7));
    fs.mkdirSync(path.join(data, "groups/77/1"), { recursive: true });
    const newest = framesIn(data, "journal/0").at(-1);
    assert.ok(newest);
    flip(data, "journal/0", newest.position + newest.length - 1);
    // A torn frame is never recorded as synced.
    fs.rmSync(path.join(data, "journal/synced"));
    const { whole, findings } = await verify(data);
    assert.equal(whole, true);
    assert.deepEqual(
      findings.map(({ kind, file, position }) => [kind, file, position]),
      [
        ["crash", "journal/0", newest.position],
        ["crash", last, size],
        ["crash", "groups/77", 0],
      ],
    );
  });

  const badIndexes: { name: string; corrupt: (bytes: Buffer) => void; says: RegExp }[] = [
    { name: "that is corrupt", corrupt: (bytes) => bytes.writeUInt8(99, 50), says: /the index is incomplete/ },
    {
      name: "that lists another batch",
      corrupt: (bytes) => {
        bytes.writeUInt8(77, 40 + 32);
        sumOf(bytes);
      },
      says: /the index doesn't match its segment/,
    },
  ];
  for (const { name, corrupt, says } of badIndexes) {
    test(`an index file ${name}: it is a cache`, { timeout }, async () => {
      const folder = await cleanly();
      const data = copied(folder.data);
      const [first = ""] = segmentsOf(data, folder.large);
      const index = first.replace(/log$/, "index");
      const bytes = fs.readFileSync(path.join(data, index));
      corrupt(bytes);
      fs.writeFileSync(path.join(data, index), bytes);
      const { whole, findings } = await verify(data);
      assert.equal(whole, true);
      assert.deepEqual(
        findings.map(({ kind, file }) => [kind, file]),
        [["note", index]],
      );
      assert.match(findings[0]?.what ?? "", says);
    });
  }
});

describe("verify rejects with a clear error", () => {
  test("a folder that a node has open", { timeout }, async () => {
    const data = place();
    const node = await startNode({ data });
    const connection = connectTo(node.url);
    const { code, stdout, stderr } = await runCli(nowhere, ["verify", data]);
    assert.deepEqual([code, stdout.length], [1, 0]);
    assert.match(stderr, /^tailrace: The data folder .* is in use by a running node.*Stop that node first.*--receipt/);
    await connection.client.log.append({ stream: "on", records: [{ value: Buffer.from("and on") }] });
    connection.close();
    await node.end("SIGTERM");
    assert.equal((await verify(data)).whole, true);
  });

  for (const [name, make, says] of [
    ["a folder that is not a data folder", (folder: string) => fs.mkdirSync(folder), /is not a tailrace data folder/],
    ["a folder that doesn't exist", () => {}, /There is no folder/],
    ["a file", (folder: string) => fs.writeFileSync(folder, ""), /Cannot list/],
  ] as const) {
    test(name, { timeout }, async () => {
      const folder = place();
      make(folder);
      const { code, stderr } = await runCli(nowhere, ["verify", folder]);
      assert.equal(code, 1);
      assert.match(stderr, says);
      assert.doesNotMatch(stderr, /a bug in tailrace/);
    });
  }

  test("an id of a newer version", { timeout }, async () => {
    const data = copied((await cleanly()).data);
    const id = fs.readFileSync(path.join(data, "id"));
    id.writeUInt32LE(2, 8);
    sumOf(id.subarray(0, 128));
    fs.writeFileSync(path.join(data, "id"), id);
    const { code, stderr } = await runCli(nowhere, ["verify", data]);
    assert.equal(code, 1);
    assert.match(stderr, /newer version/);
  });
});

test("verify and repair report a corrupt bootstrap file, and verify notes the other small files", {
  timeout,
}, async () => {
  const data = copied((await cleanly()).data);
  await (await BootstrapFile.open(data, nodeDisk(), systemHash)).addClaim("instance");
  await writeMembers(nodeDisk(), data, systemHash, { clusterId: "00", isSoleVoter: true, observers: [] });
  assert.deepEqual((await verify(data)).findings, []);
  for (const file of ["bootstrap", "members", "journal/synced"]) flip(data, file, 12);

  const { findings } = await verify(data);
  const repair = await runCli(nowhere, ["repair", data, "--accept-loss"]);

  assert.deepEqual(
    findings.map(({ kind, file }) => `${kind} ${file}`),
    ["damage bootstrap", "note members", "note journal/synced"],
  );
  for (const text of [findings[0]?.what ?? "", repair.stderr])
    assert.match(text, /bootstrap is corrupt.*move only this file away/s);
  assert.equal(repair.code, 1);
});
