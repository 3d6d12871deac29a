/**
 * `tailrace keys`: a backend's private keys, and the set of their public keys (JWKS).
 * @module
 */

import { createPrivateKey, generateKeyPairSync, randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import type { Operation } from "../../access/operations.ts";
import { bareJson } from "../../base/credential-text.ts";
import { shellWord } from "../../base/shell-word.ts";
import { decodeText } from "../../base/text-file.ts";
import { type SignTokenOptions, signToken } from "../../client/sign-token.ts";
import { encodeName } from "../../model/name-segment.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { ignoreInGit } from "../common/git-ignore.ts";
import { cannotRead, readAtMost } from "../common/input-file.ts";
import { printResult } from "../common/output.ts";
import { createFiles, replaceFiles, type WholeFile } from "../common/whole-files.ts";
import type { Claims } from "./claim-option.ts";

export interface KeyFiles {
  readonly issuer: string;
  readonly key: string;
  readonly keySet: string;
}

interface Printing {
  readonly json?: boolean;
}

interface SignOptions extends Printing, Pick<SignTokenOptions, "roles" | "issuer" | "audience"> {
  readonly key: string;
  /** `signToken` checks them. */
  readonly allow?: readonly Operation[];
  readonly streams?: readonly string[];
  readonly claim?: Claims;
  /** In seconds. */
  readonly expires: number;
}

interface PublicKey {
  readonly kid?: string;
}

const fileMaxBytes = 1 << 20;

export async function createKey(options: Partial<KeyFiles> & Pick<KeyFiles, "issuer"> & Printing): Promise<void> {
  const { issuer, key, keySet } = { ...keyFilesIn("keys", options.issuer), ...options };
  const { id, otherIds } = await addKey({ issuer, key, keySet });
  const lines = [
    `created the private key ${key} with the id ${id}. Give it only to your backend`,
    `added its public key to ${keySet}. Give that file to each node, with these flags:`,
    `  --jwt-keys ${shellWord(keySet)} --jwt-issuers ${shellWord(issuer)} --jwt-audiences tailrace`,
    ...(otherIds.length > 0 ? ["when the tokens of an older key have expired, remove it:"] : []),
    ...otherIds.map((other) => `  tailrace keys rm ${shellWord(other)} --key-set ${shellWord(keySet)}`),
  ];
  await printResult(options, { id, issuer, key, keySet }, lines.join("\n"));
}

export function keyFilesIn(folder: string, issuer: string): KeyFiles {
  const stem = path.join(folder, encodeName(issuer));
  return { issuer, key: `${stem}.key`, keySet: `${stem}.jwks.json` };
}

/** Creates a private key, and adds its public key to the set, which may be missing. @throws {CommandError} */
export async function addKey({ issuer, key, keySet }: KeyFiles): Promise<{ id: string; otherIds: string[] }> {
  if (fs.existsSync(key)) {
    throw new CommandError(`${key} exists, and is never overwritten. To add a key, name a new file with --key.`);
  }
  const others = fs.existsSync(keySet) ? readKeySet(keySet) : undefined;
  const { d, ...point } = generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export({ format: "jwk" });
  const publicKey = { ...point, kid: randomBytes(8).toString("hex"), alg: "ES256", use: "sig" };
  await ignoreInGit(key);
  // One line, so that it fits into an environment variable.
  await createFiles([{ path: key, text: `${JSON.stringify({ ...publicKey, d, iss: issuer })}\n`, mode: 0o600 }]);
  try {
    await (others ? replaceFiles : createFiles)([keySetFile(keySet, [...(others ?? []), publicKey])]);
  } catch (error) {
    fs.rmSync(key);
    throw error;
  }
  return { id: publicKey.kid, otherIds: others?.flatMap(({ kid }) => kid ?? []) ?? [] };
}

export async function removeKey(id: string, options: Pick<KeyFiles, "keySet"> & Printing): Promise<void> {
  const { keySet } = options;
  const keys = readKeySet(keySet);
  const kept = keys.filter(({ kid }) => kid !== id);
  if (kept.length === keys.length) {
    const ids = keys.map(({ kid }) => kid).join(", ");
    throw new CommandError(`${keySet} has no key with that id. Its keys are: ${ids}.`, exitCodes.notFound);
  }
  if (kept.length === 0) {
    throw new CommandError(`cannot remove the only key of ${keySet}: nodes need one to start. Create another first.`);
  }
  await replaceFiles([keySetFile(keySet, kept)]);
  await printResult(options, { id, keySet }, `removed the key ${id} from ${keySet}. Give that file to each node`);
}

export async function printToken(subject: string, options: SignOptions): Promise<void> {
  const { key, allow, streams, claim, roles, issuer, audience, expires } = options;
  if (streams && !allow) throw new CommandError("--streams is part of a scope: add --allow.", exitCodes.usage);
  const claims = claim && Object.fromEntries(claim.map(({ name, value }) => [name, value]));
  const scope = allow && [{ allow, patterns: streams }];
  const token = await signWith(key, { subject, scope, claims, roles, issuer, audience, lifetimeMs: expires * 1_000 });
  await printResult(options, { token }, token);
}

export async function printPem(options: Pick<KeyFiles, "key"> & Printing): Promise<void> {
  const text = readText(options.key);
  let pem: string;
  try {
    const key = createPrivateKey({ key: JSON.parse(bareJson(text)), format: "jwk" });
    pem = key.export({ type: "pkcs8", format: "pem" }).toString();
  } catch {
    // The parser's message could quote the key.
    throw new CommandError(`${options.key} is not a private key from "tailrace keys create". Name one with --key.`);
  }
  await printResult(options, { pem }, pem.trimEnd());
}

/** @throws {CommandError} */
export async function signWith(keyFile: string, options: Omit<SignTokenOptions, "key">): Promise<string> {
  try {
    return await signToken({ ...options, key: readText(keyFile) });
  } catch (error) {
    throw error instanceof TypeError ? new CommandError(`${error.message}.`, exitCodes.usage) : error;
  }
}

function readKeySet(file: string): PublicKey[] {
  const text = readText(file);
  try {
    const { keys } = JSON.parse(bareJson(text));
    if (Array.isArray(keys) && keys.every((key) => "kty" in key && !("d" in key))) return keys;
  } catch {
    // The parser's message could quote a private key.
  }
  throw new CommandError(`${file} is not a set of public keys (JWKS). Name another file with --key-set.`);
}

function keySetFile(file: string, keys: readonly PublicKey[]): WholeFile {
  return { path: file, text: `${JSON.stringify({ keys }, undefined, 2)}\n`, mode: 0o644 };
}

function readText(file: string): string {
  try {
    return decodeText(readAtMost(file, fileMaxBytes));
  } catch (error) {
    throw cannotRead(file, error);
  }
}
