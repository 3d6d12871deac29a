import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { signingKey } from "../../test/support/key-server.ts";
import { keySetMaxKeys, parseKeySet } from "./verification-keys.ts";

describe("a key set", () => {
  test("ignores unusable keys, and says why", async () => {
    const { jwk } = await signingKey("first");
    const weak = { kty: "RSA", n: Buffer.alloc(128, 0xff).toString("base64url"), e: "AQAB" };
    const members = [
      jwk,
      { ...jwk, use: "enc" },
      { ...jwk, key_ops: ["sign"] },
      { ...jwk, d: jwk.x },
      { ...jwk, kid: 7 },
      { ...jwk, x: undefined },
      { ...jwk, alg: "ES384" },
      { kty: "oct", k: "AAAA" },
      weak,
      null,
    ];
    const { keys, ignored } = await parseKeySet(JSON.stringify({ keys: members }), ["ES256", "ES384", "RS256"]);
    assert.deepEqual(
      keys.map(({ id, byAlgorithm }) => ({ id, algorithms: [...byAlgorithm.keys()] })),
      [{ id: "first", algorithms: ["ES256"] }],
    );
    assert.deepEqual(ignored, [
      "key 2 of 10: it is not for signatures",
      "key 3 of 10: it is not for checking signatures",
      "key 4 of 10: it is a private key, so anyone who reads the set can sign tokens. Replace it",
      'key 5 of 10: its "kid" is not a string',
      "key 6 of 10: it is malformed",
      "key 7 of 10: no allowed algorithm fits its type",
      "key 8 of 10: no allowed algorithm fits its type",
      "key 9 of 10: it is an RSA key of less than 2048 bits",
      "key 10 of 10: it is not an object",
    ]);
  });

  const wrong = ["", "[]", "null", '{"keys":{}}', JSON.stringify({ keys: Array(keySetMaxKeys + 1).fill({}) })];
  for (const text of wrong) {
    test(`cannot be ${text.slice(0, 20)}`, async () => await assert.rejects(parseKeySet(text, ["ES256"]), Error));
  }
});
