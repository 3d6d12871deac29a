import assert from "node:assert/strict";
import { test } from "node:test";
import { exportJWK, exportPKCS8, generateKeyPair, jwtVerify } from "jose";
import { encodeName } from "../model/name-segment.ts";
import { signToken } from "./sign-token.ts";

const { publicKey, privateKey } = await generateKeyPair("ES256", { extractable: true });
const key = { ...(await exportJWK(privateKey)), kid: "k" };

test("a token has the given claims, and only a verifier that knows scopes accepts one with a scope", async () => {
  const scope = [{ allow: ["view"], streams: ["a"], patterns: ["orgs/{claim.org.id}/*"] }] as const;
  const token = await signToken({ key, subject: "zoë|1", scope, claims: { org: { id: "x" } }, roles: ["r"] });
  await assert.rejects(jwtVerify(token, publicKey), /tailrace_scope/);
  const { iat = 0, ...claims } = (await jwtVerify(token, publicKey, { crit: { tailrace_scope: true } })).payload;
  assert.deepEqual(claims, {
    iss: "backend",
    sub: "zoë|1",
    aud: "tailrace",
    exp: iat + 900,
    org: { id: "x" },
    roles: ["r"],
    tailrace_scope: [{ allow: ["view"], streams: ["a", "orgs/{claim.org.id}/*"] }],
  });
  await assert.rejects(jwtVerify(await signToken({ key, subject: "a", scope: [] }), publicKey), /tailrace_scope/);
});

test("the key is accepted as files and environment variables hold it", async () => {
  const line = JSON.stringify(key);
  const edited = `\uFEFF${JSON.stringify(key, undefined, 2).replaceAll("\n", "\r\n")}\r\n`;
  for (const form of [
    line,
    btoa(line),
    edited,
    `'${line}'\r`,
    `"${line}"`,
    JSON.stringify(edited),
    Buffer.from(edited),
  ]) {
    await jwtVerify(await signToken({ key: form, subject: "a" }), publicKey);
  }
});

test("encodeName asks for a string, as the subject does", () => {
  assert.throws(() => Reflect.apply(encodeName, undefined, [42]), /type number. Pass the id as a string/);
});

test("invalid options are rejected by name, without the key in the message", async () => {
  const cases: [object, RegExp][] = [
    [{ key: undefined }, /key: it is missing/],
    [{ key: "keys/backend.key" }, /path of a file.*contents of the private key's file/],
    [{ key: Buffer.from("\n") }, /missing or empty/],
    [{ key: await exportPKCS8(privateKey) }, /PEM/],
    [{ key: btoa("x".repeat(64)) }, /base64/],
    [{ key: JSON.stringify(key).slice(0, -1) }, /not a key in JSON/],
    [{ key: { ...key, d: undefined } }, /a public key/],
    [{ key: { keys: [] } }, /set of public keys/],
    [{ key: { ...key, crv: "P-384" } }, /ES256/],
    [{ subject: undefined }, /subject: it is missing/],
    [{ subject: 7 }, /subject.*Give a string/],
    [{ claims: { sub: "b" } }, /"sub" is reserved/],
    [{ claims: { tailrace_scope: [] } }, /is reserved/],
    [{ claims: { big: "x".repeat(20_000) } }, /token_max_length/],
    [{ lifetimeMs: 300 }, /milliseconds/],
    [{ scopes: [] }, /scopes/],
    [{ scope: null }, /scope/],
    [{ scope: [{ allow: ["view"] }] }, /names no stream/],
    [{ scope: [{ allow: ["write"], streams: ["a"] }] }, /not an operation/],
    [{ scope: [{ allow: ["view"], streams: ["answers/*"] }] }, /not the name of one stream/],
    [{ scope: [{ allow: ["view"], streams: ["answers/../x"] }] }, /streams/],
    [{ scope: [{ allow: ["view"], patterns: ["users/*/*"] }] }, /before its end/],
    [{ scope: [{ allow: ["view"], patterns: ["orgs/{claim.org}/*"] }] }, /needs a claim/],
  ];
  for (const [options, message] of cases) {
    const signing = signToken({ key, subject: "a", ...options });
    await assert.rejects(signing, { name: "TypeError", message });
    await assert.rejects(signing, (error) => !String(error).includes(key.d ?? ""));
  }
});
