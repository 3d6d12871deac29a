import assert from "node:assert/strict";
import { test } from "node:test";
import { pemBlocks, toPem } from "./pem.ts";

const bytes = Uint8Array.from({ length: 100 }, (_, at) => at);
const block = toPem("CERTIFICATE", bytes.buffer);

test("a block survives a round trip", () => {
  assert.deepEqual(pemBlocks(block), [{ label: "CERTIFICATE", bytes }]);
  assert.ok(block.split("\n").every((line) => line.length <= 64));
});

test("text between blocks, CRLF and long lines are fine", () => {
  const oneLine = block.replace(/([A-Za-z0-9+/=])\n(?!-)/g, "$1");
  const text = `subject=CN = a-b\n${block.replaceAll("\n", "\r\n")}\r\n--- more ---\n${oneLine}`;
  assert.deepEqual(pemBlocks(text), [
    { label: "CERTIFICATE", bytes },
    { label: "CERTIFICATE", bytes },
  ]);
});

test("a truncated, corrupt or encrypted block has no bytes", () => {
  const cut = block.slice(0, 80);
  assert.deepEqual(pemBlocks(cut), [{ label: "CERTIFICATE", bytes: undefined }]);
  assert.deepEqual(pemBlocks(cut + block), [
    { label: "CERTIFICATE", bytes: undefined },
    { label: "CERTIFICATE", bytes },
  ]);
  const encrypted = block.replace("-----\n", "-----\nProc-Type: 4,ENCRYPTED\n\n");
  assert.deepEqual(pemBlocks(encrypted), [{ label: "CERTIFICATE", bytes: undefined }]);
});
