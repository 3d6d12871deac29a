/** docs/reference/errors.md lists each reason of error.proto with the codes that clients get, and no other. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import type { Code } from "@connectrpc/connect";
import { codeToHttpStatus, codeToString } from "@connectrpc/connect/protocol-connect";
import { type Reason, TailraceError } from "../../src/model/errors.ts";
import { codes, reasons } from "../../src/protocol/errors.ts";

const page = read("docs/reference/errors.md");
const proto = read("proto/tailrace/v1/error.proto");

function read(path: string): string {
  return fs.readFileSync(new URL(`../../${path}`, import.meta.url), "utf8");
}

/** The reasons in the enum, each with the gRPC code that its comment starts with. */
const declared = [
  ...proto.matchAll(/^ {2}\/\/ (?:([A-Z_]+): )?[^\n]*\n(?: {2}\/\/ [^\n]*\n)* {2}REASON_(\w+) = \d+;$/gm),
];

test("docs/reference/errors.md lists each reason of error.proto, with its code and HTTP status", () => {
  const [, table = ""] = page.split("| reason | gRPC code, HTTP status | meaning | what to do |\n");
  const [, ...rows] = table.split("\n\n", 1)[0]?.trimEnd().split("\n") ?? [];
  const listed = rows.map(
    (row) => /^\| `(\w+)` \| `?(\w+)`?, (\w+) \| [^|]+ \| [^|]+ \|$/.exec(row)?.slice(1).join(" ") ?? row,
  );
  const expected = declared.map(([, code, name = ""]) => {
    if (code === undefined) return `${name} any any`;
    const number = codeOf(name.toLowerCase() as Reason);
    return `${name} ${codeToString(number).toUpperCase()} ${codeToHttpStatus(number)}`;
  });
  assert.deepEqual(listed, expected);
});

test("the comments of error.proto name the code of each reason", () => {
  const documented = declared.slice(1).map(([, code, name]) => `${name} ${code}`);
  const sent = Object.entries(reasons)
    .sort(([, one], [, other]) => one - other)
    .map(([name]) => `${name.toUpperCase()} ${codeToString(codeOf(name as Reason)).toUpperCase()}`);
  assert.deepEqual(documented, sent);
});

function codeOf(reason: Reason): Code {
  return codes[new TailraceError(reason, { what: "", why: "", todo: "" }).code];
}
