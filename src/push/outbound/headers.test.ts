import assert from "node:assert/strict";
import { test } from "node:test";
import { checkHeaders } from "./headers.ts";

const header = (name: string, value = "hunter2") => ({ name, value });
const many = (count: number) => Array.from({ length: count }, (_, i) => header(`x-${i}`));

test("ordinary headers pass, up to the limits", () => {
  checkHeaders([header("Authorization", "Bearer a.b-c"), header("X_Empty", "")]);
  checkHeaders(many(32));
  checkHeaders([header("x", "v".repeat(8191))]);
});

test("invalid headers are rejected, and the error quotes no value", () => {
  const reserved = ["Host", "Content-Type", "content-length", "Transfer-Encoding", "Connection", "TE", "Webhook-Id"];
  const cases = [
    { headers: many(33), why: /33 headers, and the limit is 32/ },
    { headers: [header("x", "v".repeat(8192))], why: /8193 bytes, and the limit is 8192/ },
    { headers: [header("X-Key"), header("x-key")], why: /"x-key" is given twice/ },
    ...["", "a b", "Authorization: hunter2", "é", "x\n"].map((name) => ({
      headers: [header(name)],
      why: /invalid name/,
    })),
    ...["\r\nhost: a", "\n", "é", "\0"].map((end) => ({ headers: [header("x", `hunter2${end}`)], why: /printable/ })),
    ...[...reserved, "User-Agent", "Tailrace-Deliveries"].map((name) => ({
      headers: [header(name)],
      why: /is reserved/,
    })),
  ];
  for (const { headers, why } of cases) {
    assert.throws(
      () => checkHeaders(headers),
      ({ message }: Error) => why.test(message) && !message.includes("hunter2"),
      String(why),
    );
  }
});
