import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { systemRandom } from "../host/random.ts";
import { accessTokenId, createAccessToken, hasSecret, isAccessToken, parseAccessToken } from "./access-token.ts";

describe("an access token", () => {
  test("has the form that secret scanners look for, and is recognized by its secret", () => {
    const { id, text, secretHash } = createAccessToken(systemRandom);
    assert.match(text, /^tailrace_[0-9a-f]{16}_[0-9a-f]{48}$/);
    assert.equal(isAccessToken(text), true);
    const parsed = parseAccessToken(text);
    assert.equal(parsed.id, id);
    assert.equal(hasSecret(parsed, secretHash), true);
    assert.equal(hasSecret(parsed, createAccessToken(systemRandom).secretHash), false);
    assert.equal(hasSecret(parsed, new Uint8Array()), false);
  });

  test("is rejected with any wrong, missing or additional character", () => {
    const { text } = createAccessToken(systemRandom);
    const wrong = Array.from(text, (character, at) => {
      return text.slice(0, at) + (character === "0" ? "1" : "0") + text.slice(at + 1);
    });
    for (const token of [...wrong, text.slice(0, -1), `${text}0`, text.toUpperCase(), `${text}\n`, "tailrace_", ""]) {
      assert.throws(() => parseAccessToken(token), { name: "TokenError", reason: "malformed" }, token);
    }
  });

  test("is identified by its id alone, even if only part of it was pasted", () => {
    const { id, text } = createAccessToken(systemRandom);
    for (const pasted of [
      text,
      text.slice("tail".length),
      text.slice("tailrace".length),
      text.slice("tailrace_".length),
    ]) {
      assert.equal(accessTokenId(pasted), id, pasted);
      assert.equal(accessTokenId(pasted.slice(0, -10)), id, pasted);
    }
    for (const other of ["anonymous", "role:a_0123456789abcdef_b", `cert:${id}_b`, "deadbeef_b", `${id}*`]) {
      assert.equal(accessTokenId(other), other);
    }
  });
});
