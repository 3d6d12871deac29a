/**
 * The push keys, and the sealing of secrets by AES-256-GCM. docs/internals/format.md describes the sealed bytes.
 * @module
 */
import { createCipheriv, createDecipheriv, hkdfSync } from "node:crypto";
import { joinBytes, sameBytes } from "../../base/bytes.ts";
import type { Random } from "../../host/random.ts";
import type { PushKeys } from "../types.ts";

interface Key {
  readonly id: Uint8Array;
  readonly secret: Uint8Array;
}

/** 128 bits in hexadecimal. */
const keyMinCharacters = 32;
const keysMax = 8;

const algorithm = "aes-256-gcm";
const secretBytes = 32;
const idBytes = 8;
const nonceBytes = 12;
const tagBytes = 16;

/**
 * @param text The key file: one key on each line. Blank lines, and comments that begin with `#`, are ignored.
 * @throws {RangeError} The message names the line, and never quotes it.
 */
export function readPushKeys(text: string, random: Random): PushKeys {
  const keys = keyTexts(text).map(deriveKey);
  const [first, ...others] = keys;
  if (first === undefined) throw new RangeError("it has no key");
  if (keys.length > keysMax) throw new RangeError(`it has ${keys.length} keys, and the limit is ${keysMax}`);
  return {
    fingerprints: [fingerprintOf(first), ...others.map(fingerprintOf)],
    seal: (plain, context) => seal(first, random.bytes(nonceBytes), plain, context),
    open(sealed, context) {
      const key = keys.find((one) => hasSealed(one, sealed));
      return key && open(key, sealed, context);
    },
    isCurrent: (sealed) => hasSealed(first, sealed),
  };
}

function keyTexts(text: string): string[] {
  const keys = text.split(/\r\n?|\n/).flatMap((line, index) => {
    const key = line
      .replace(/(^|\s)#.*/, "")
      .trim()
      .replace(/^(["'])(.*)\1$/, "$2");
    if (key === "") return [];
    const why = whyNoKey(key);
    if (why !== undefined) throw new RangeError(`line ${index + 1} ${why}`);
    return [key];
  });
  return [...new Set(keys)];
}

function whyNoKey(text: string): string | undefined {
  if (!/^[!-~]+$/.test(text)) return "is not a key: it has spaces, or characters that are not printable ASCII";
  if (text.length < keyMinCharacters) {
    return `has only ${text.length} characters, and a key needs at least ${keyMinCharacters} on one line`;
  }
  // `cat` joins two keys if the first file lacks its final newline. The result would open no secret.
  if (/^[\w+/-]{43}=.{43}/.test(text)) return "has two keys";
  return undefined;
}

/** The text itself is the input, so its encoding, such as base64 or hexadecimal, need not be guessed. */
function deriveKey(text: string): Key {
  const derive = (use: string, bytes: number) => new Uint8Array(hkdfSync("sha256", text, "tailrace push", use, bytes));
  return { id: derive("id", idBytes), secret: derive(algorithm, secretBytes) };
}

function fingerprintOf({ id }: Key): string {
  return Buffer.from(id).toString("hex");
}

function hasSealed({ id }: Key, sealed: Uint8Array): boolean {
  return sameBytes(id, sealed.subarray(0, idBytes));
}

function seal({ id, secret }: Key, nonce: Uint8Array, plain: Uint8Array, context: string): Uint8Array {
  const cipher = createCipheriv(algorithm, secret, nonce).setAAD(Buffer.from(context));
  return joinBytes([id, nonce, cipher.update(plain), cipher.final(), cipher.getAuthTag()]);
}

function open({ secret }: Key, sealed: Uint8Array, context: string): Uint8Array | undefined {
  const textAt = idBytes + nonceBytes;
  if (sealed.length < textAt + tagBytes) return undefined;
  const decipher = createDecipheriv(algorithm, secret, sealed.subarray(idBytes, textAt), { authTagLength: tagBytes });
  decipher.setAAD(Buffer.from(context));
  decipher.setAuthTag(sealed.subarray(-tagBytes));
  try {
    return joinBytes([decipher.update(sealed.subarray(textAt, -tagBytes)), decipher.final()]);
  } catch {
    return undefined;
  }
}
