import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { readReceipts } from "./receipts.ts";

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-receipts-"));
after(() => fs.rmSync(folder, { recursive: true }));

function receiptsOf(bytes: string | Uint8Array) {
  const file = path.join(folder, "receipts");
  fs.writeFileSync(file, bytes);
  return readReceipts(file).map(({ streamId, index, nextOffset }) => [streamId, index, nextOffset]);
}

const digest = "a".repeat(64);
const receipts = [
  { stream: 'a "}" in a name', streamId: 2, index: 7, nextOffset: 40, digest },
  { streamId: "2", index: "8", nextOffset: "41", digest },
];
const expected = [
  [2, 7, 40],
  [2, 8, 41],
];
const lines = `${receipts.map((receipt) => JSON.stringify(receipt)).join("\n")}\n`;
const utf16 = Buffer.from(`\ufeff${lines}`, "utf16le");

describe("readReceipts() accepts the usual ways to save receipts", () => {
  const forms: Record<string, string | Uint8Array> = {
    "one on each line": lines,
    "without a last newline": lines.trimEnd(),
    "Windows line ends": lines.replaceAll("\n", "\r\n"),
    "old Mac line ends": lines.replaceAll("\n", "\r"),
    "empty lines and spaces": `\n \t${lines.replaceAll("\n", "  \n\n")}`,
    "a byte-order mark": `\ufeff${lines}`,
    "UTF-16 as PowerShell writes it": utf16,
    "UTF-16 with the other byte order": Buffer.from(utf16).swap16(),
    indented: receipts.map((receipt) => JSON.stringify(receipt, undefined, 2)).join("\n"),
    "indented, with Windows line ends": receipts
      .map((receipt) => JSON.stringify(receipt, undefined, "\t"))
      .join("\n")
      .replaceAll("\n", "\r\n"),
    "a list": JSON.stringify(receipts),
    "an indented list": JSON.stringify(receipts, undefined, 2),
    "one after the other on one line": receipts.map((receipt) => JSON.stringify(receipt)).join(" "),
  };
  for (const [name, bytes] of Object.entries(forms)) test(name, () => assert.deepEqual(receiptsOf(bytes), expected));
});

test("readReceipts() reports the location of an invalid receipt", () => {
  const cases: [string, RegExp][] = [
    [`${lines}appended 1 record\n`, /receipts, line 3, is not a receipt: it is not a JSON object/],
    [
      `${JSON.stringify(receipts[0], undefined, 2)}\n{"streamId": 2\n}`,
      /receipts, line 8, is not a receipt: it has no index/,
    ],
    [lines.slice(0, -5), /receipts, line 2, is not a receipt: it is not a JSON object/],
    [JSON.stringify([...receipts, 3]), /receipts, entry 3, is not a receipt/],
    ["\n", /has no receipt/],
  ];
  for (const [text, says] of cases) assert.throws(() => receiptsOf(text), says);
});
