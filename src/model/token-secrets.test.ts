import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { TailraceError } from "./errors.ts";
import { withoutTokenSecrets } from "./token-secrets.ts";

const id = "4f1d0a83c2b95e67";
const secret = "0123456789abcdef".repeat(3);

describe("redacted text", () => {
  const cases: readonly [name: string, text: string, shown: string][] = [
    ["an access token", `no stream "tailrace_${id}_${secret}"`, `no stream "tailrace_${id}_…"`],
    ["a truncated access token", `"tailrace_${id}_${secret.slice(0, 14)}"`, `"tailrace_${id}_…"`],
    ["an access token with a mistyped id", `tailrace_${id.slice(1)}_${secret}`, `tailrace_${id.slice(1)}_…`],
    ["a JWT", "jwt eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhIn0.c2lnbmF0-dXJl_", "jwt eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhIn0.…"],
  ];
  for (const [name, text, shown] of cases) {
    test(`has no secret of ${name}`, () => assert.equal(withoutTokenSecrets(text), shown));
  }

  test("keeps names that only resemble tokens", () => {
    const text = `tailrace_${id}, tailrace_append_bytes_total, tailrace_orders/eu and eyJ.json`;
    assert.equal(withoutTokenSecrets(text), text);
  });

  test("is used in every error", () => {
    const words = `tailrace_${id}_${secret}`;
    const { message, why, todo } = new TailraceError("limit", { what: words, why: words, todo: words });
    assert.doesNotMatch(message + why + todo, /0123/);
  });
});
