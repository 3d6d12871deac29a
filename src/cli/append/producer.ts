/**
 * Parses `--producer`.
 * @module
 */
import crypto from "node:crypto";
import { InvalidArgumentError } from "commander";

/**
 * Returns the producer's id. A UUID or 32 hexadecimal digits are the id itself. For any other text, the id is the first
 * 16 bytes of its SHA-256.
 * @throws {InvalidArgumentError}
 */
export function parseProducerId(text: string): Uint8Array {
  if (text === "") throw new InvalidArgumentError("Give a UUID, 32 hexadecimal digits, or any text.");
  const isHex = /^([0-9a-f]{32}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$/i.test(text);
  if (!isHex) return new Uint8Array(crypto.createHash("sha256").update(text).digest().subarray(0, 16));
  const id = new Uint8Array(Buffer.from(text.replaceAll("-", ""), "hex"));
  if (id.every((byte) => byte === 0)) throw new InvalidArgumentError("Give an id that is not all zeros.");
  return id;
}
