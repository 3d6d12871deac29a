/** The manual's recipes for other JWT libraries and for identity providers, with tokens in the providers' shapes. */
import assert from "node:assert/strict";
import { createPublicKey } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { importJWK, SignJWT } from "jose";
import { type JwtSettings, JwtVerifier } from "../../src/access/jwt.ts";
import { parsePolicy } from "../../src/access/policy.ts";
import type { Subject } from "../../src/access/subject.ts";
import { parseKeySet } from "../../src/access/verification-keys.ts";
import { addKey, keyFilesIn } from "../../src/cli/access/keys.ts";
import { signToken } from "../../src/client/sign-token.ts";
import { systemClock } from "../../src/host/clock.ts";
import { lookupToConnect } from "../../src/host/name-lookup.ts";
import { runCli } from "../support/cli.ts";
import { run } from "../support/commands.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { read, root, spansOf } from "../support/doc-pages.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";

const page = "docs/reference/identity-providers.md";
const folder = temporaryFolder();
const files = keyFilesIn(path.join(folder, "keys"), "backend");
await addKey(files);
const key = JSON.parse(fs.readFileSync(files.key, "utf8"));
const chatScope = [{ operations: ["view"], streams: ["chats/7"] }];

test("jose signs a token with a scope", async () => {
  fs.symlinkSync(path.join(root, "node_modules"), path.join(folder, "node_modules"));
  const token = run(folder, "node", "--input-type=module", "-e", `${blockWith("SignJWT")}console.log(token);`);
  assert.deepEqual((await subjectOf(token.trim())).scope, chatScope);
});

test("PyJWT signs a token with a scope", needs(downloads.pyJwt), async () => {
  const token = run(folder, downloads.pyJwt.path("bin/python"), "-c", `${blockWith("PyJWK")}print(token)`);
  assert.deepEqual((await subjectOf(token.trim())).scope, chatScope);
});

test("keys pem prints the private key for libraries that read only PEM", async () => {
  const { stdout, stderr } = await runCli("", ["keys", "pem", "--key", files.key]);
  assert.match(`${stdout}`, /^-----BEGIN PRIVATE KEY/, stderr);
  assert.equal(createPublicKey(stdout).export({ format: "jwk" }).x, key.x);
  assert.match((await runCli("", ["keys", "pem", "--key", files.keySet])).stderr, /is not a private key/);
});

test("a null list in a scope is empty", async () => {
  const scope = [
    { allow: ["observe"], streams: null },
    { allow: null, streams: ["a"] },
  ];
  for (const token of [
    await signed({ iss: "backend", aud: "tailrace", tailrace_scope: scope }),
    await Reflect.apply(signToken, undefined, [{ key, subject: "a", scope, roles: null, claims: null }]),
  ]) {
    assert.deepEqual((await subjectOf(token)).scope, [
      { operations: ["observe"], streams: [] },
      { operations: [], streams: ["a"] },
    ]);
  }
});

test("a null field of a policy is empty, and never stands for all streams", () => {
  const parse = (policy: object) => parsePolicy(JSON.stringify(policy));
  const rule = { subject: "*", allow: ["observe"] };
  const nulls = { ...rule, streams: null, requireScope: null };
  assert.deepEqual(parse({ blocked: null, roles: null, rules: [nulls] }), parse({ rules: [rule] }));
  assert.deepEqual(parse({ roles: { a: null }, rules: null }), parse({ roles: { a: [] }, rules: [] }));
  assert.throws(() => parse({ rules: [{ ...nulls, allow: ["view"] }] }), /streams/);
});

test("a null field of a public key is absent", async () => {
  const keys = [{ ...key, d: null, key_ops: null, use: null, alg: null, x5c: null }];
  assert.deepEqual((await parseKeySet(JSON.stringify({ keys }), ["ES256"])).ignored, []);
});

test("the subjects for GitHub Actions match a repository with or without ids, and no namesake", async () => {
  const iss = "https://token.actions.githubusercontent.com";
  const prefixes = spansOf(page).flatMap((span) => /^(jwt:https:.*)\*$/.exec(span)?.[1] ?? []);
  const isNamed = async (repository: string) => {
    const token = await signed({ iss, aud: "tailrace", sub: `repo:${repository}:ref:refs/heads/main` });
    const { name } = await subjectOf(token, settingsOf("GitHub Actions"));
    return prefixes.some((prefix) => name.startsWith(prefix));
  };
  const repositories = ["OWNER/REPOSITORY", "OWNER@OWNER-ID/REPOSITORY@REPOSITORY-ID", "OWNER2/REPOSITORY"];
  assert.deepEqual(await Promise.all(repositories.map(isNamed)), [true, true, false]);
});

test("both kinds of Cognito's issuers are accepted", async () => {
  for (const host of ["cognito-idp", "issuer-cognito-idp"]) {
    const claims = { iss: `https://${host}.REGION.amazonaws.com/POOL`, client_id: "tailrace", "cognito:groups": ["a"] };
    assert.deepEqual((await subjectOf(await signed(claims), settingsOf("Cognito"))).roles, ["a"]);
  }
});

test("Clerk's tokens need azp or a template's aud, and the rejection says so", async () => {
  const verify = async (claims: object) =>
    subjectOf(await signed({ iss: "https://FRONTEND-API", ...claims }), settingsOf("Clerk"));
  for (const claims of [{ azp: "tailrace" }, { aud: "tailrace" }, { aud: null, azp: "tailrace" }]) await verify(claims);
  await assert.rejects(verify({}), { todo: /JWT template/ });
});

test("a user of Better Auth has each of their roles", async () => {
  const options = new Function("jwt", `return ${blockWith("definePayload")}`)((given: object) => given);
  for (const [role, roles] of [
    ["admin,user", ["admin", "user"]],
    [null, []],
    ["", []],
  ]) {
    const token = await signed({
      iss: "https://HOST",
      aud: "tailrace",
      ...options.jwt.definePayload({ user: { role } }),
    });
    assert.deepEqual((await subjectOf(token, settingsOf("Better Auth"))).roles, roles);
  }
});

function blockWith(word: string): string {
  const blocks = [...read(page).matchAll(/^```\w+\n(.*?)^```$/gms)].map(([, code = ""]) => code);
  return blocks.find((code) => code.includes(word)) ?? assert.fail(`no example has ${word}`);
}

/** Reads a provider's rows of the page's tables. */
function settingsOf(provider: string): Partial<JwtSettings> {
  const rows =
    read(page)
      .match(new RegExp(`^\\| ${provider}.*`, "gm"))
      ?.join() ?? "";
  const flag = (name: string) => new RegExp(`--jwt-${name}-claim ([\\w:,]+)`).exec(rows)?.[1];
  return {
    issuers: rows.match(/[^`]+(?=`<br>)/g) ?? [],
    audienceClaims: (flag("audience") ?? "aud").split(","),
    rolesClaim: flag("roles") ?? "none",
  };
}

async function signed(claims: object): Promise<string> {
  const token = new SignJWT({ sub: "alice", ...claims }).setProtectedHeader({ alg: "ES256" }).setExpirationTime("1h");
  return await token.sign(await importJWK(key));
}

async function subjectOf(token: string, settings: Partial<JwtSettings> = {}): Promise<Subject> {
  const verifier = new JwtVerifier(
    { keySet: { file: files.keySet }, issuers: ["backend"], audiences: ["tailrace"], ...settings },
    { clock: systemClock, lookup: lookupToConnect },
  );
  return (await verifier.verify(token).finally(() => verifier.close())).subject;
}
