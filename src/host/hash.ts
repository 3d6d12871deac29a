import * as crypto from "node:crypto";
import * as zlib from "node:zlib";

/** Checksums and digests. */
export interface Hash {
  /** CRC-32 (IEEE, as in zlib) of `bytes`, continuing from the checksum `start` (default: 0). */
  crc32(bytes: Uint8Array, start?: number): number;
  /** Writes the SHA-256 (32 bytes) of the concatenated `parts` into `into` at `at`. */
  sha256Into(parts: readonly Uint8Array[], into: Uint8Array, at: number): void;
}

/** zlib's CRC-32 and the runtime's SHA-256. */
export const systemHash: Hash = {
  crc32: (bytes, start = 0) => zlib.crc32(bytes, start),
  // For a typical batch of 260 bytes, `Bun.SHA256` takes 0.3 us and `crypto.hash` 0.6 us. For 64 KiB, both take 45 us.
  sha256Into: typeof Bun === "undefined" ? nodeSha256Into : bunSha256Into(Bun.SHA256),
};

function nodeSha256Into(parts: readonly Uint8Array[], into: Uint8Array, at: number): void {
  const [only] = parts;
  if (parts.length === 1 && only !== undefined) {
    into.set(crypto.hash("sha256", only, "buffer"), at);
    return;
  }
  const hash = crypto.createHash("sha256");
  for (const part of parts) hash.update(part);
  into.set(hash.digest(), at);
}

/** Bun's SHA-256, which can write a digest into existing memory. */
interface BunSha256 {
  new (): { update(bytes: Uint8Array): unknown; digest(into: Uint8Array): Uint8Array };
  hash(bytes: Uint8Array, into: Uint8Array): Uint8Array;
}

declare const Bun: { readonly SHA256: BunSha256 } | undefined;

function bunSha256Into(Sha256: BunSha256): Hash["sha256Into"] {
  return (parts, into, at) => {
    const digest = at === 0 && into.length === 32 ? into : into.subarray(at, at + 32);
    const [only] = parts;
    if (parts.length === 1 && only !== undefined) {
      Sha256.hash(only, digest);
      return;
    }
    const hash = new Sha256();
    for (const part of parts) hash.update(part);
    hash.digest(digest);
  };
}
