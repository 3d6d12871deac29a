/** The test vectors of names and tokens, which the Python client passes too. */
import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { test } from "node:test";
import { jwtVerify } from "jose";
import { encodeName, signToken } from "../../src/client/index.ts";
import { read } from "../support/doc-pages.ts";

const vectors = JSON.parse(read("docs/reference/token-vectors.json"));
const { privateKey, publicKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
const key = privateKey.export({ format: "jwk" });

test("names are encoded", () => {
  for (const { name, segment } of vectors.names) assert.equal(encodeName(name), segment);
});

for (const { name, options, header, claims, lifetimeS, rejected } of vectors.tokens) {
  test(`token: ${name}`, async () => {
    const signing = signToken({ key, ...options });
    if (rejected) return await assert.rejects(signing, TypeError);
    const verified = await jwtVerify(await signing, publicKey, { crit: { tailrace_scope: true }, clockTolerance: 60 });
    const { iat = 0, exp = 0, ...others } = verified.payload;
    assert.deepEqual([verified.protectedHeader, others, exp - iat], [header, claims, lifetimeS]);
  });
}
