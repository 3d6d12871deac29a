/**
 * Decompresses request bodies (`content-encoding`, `grpc-encoding`), and compresses the responses of the connect-es
 * handlers.
 * - Memory is bounded. Decompressing a whole body stops at `request_max_bytes`, and decompressing chunk by chunk runs
 *   no faster than the output is read.
 * - Bodies that are truncated or corrupt, or have trailing bytes, are rejected.
 * @module
 */

import * as zlib from "node:zlib";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Compression } from "@connectrpc/connect/protocol";
import { joinBytes, plainBytes } from "../base/bytes.ts";
import { addChunk } from "../base/chunks.ts";
import { errorMessageOf } from "../base/thrown.ts";
import { CallEndedError, invalidField, TailraceError } from "../model/errors.ts";
import { type ErrorDetail, Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import type { HeldBody } from "./body-memory.ts";
import { ChunkDecoder, type Decoder } from "./chunk-decoder.ts";
import { briefBytes, type Compressor, compress, inCompressorSlot } from "./compressor.ts";
import { rejectionOf } from "./errors.ts";
import { tooLarge } from "./message-body.ts";
import { zstdFrameBytes } from "./zstd-frame.ts";

/** The header that names the compression in REST calls and unary Connect calls. */
export const encodingHeader = "content-encoding";
/** Limit on the encodings that are stacked on one body. */
const encodingsMax = 5;
/** Limit on concatenated compressed bodies: each one costs a decoder call, however small it is. */
const partsMax = 1_000;

interface Encoding {
  readonly name: string;
  /** Whether several compressed bodies may be concatenated. */
  readonly isRepeatable: boolean;
  /** Decompresses the first body in `compressed`, and resolves with its compressed size. */
  readonly decompress: (compressed: Uint8Array, output: Output) => Promise<number>;
  /** Undefined if this runtime can't decompress this encoding chunk by chunk. */
  readonly streaming: Streaming | undefined;
  readonly compressor: Compressor;
}

interface Streaming {
  /** @param head The first bytes of the body. */
  readonly create: (head: Uint8Array) => Decoder;
  /** The decoder's window: an upper bound for the output that it keeps in memory. */
  readonly windowBytes: number;
  /** How much a decoder may have decoded beyond a full chunk of output. Default: nothing. */
  readonly aheadBytes?: ((head: Uint8Array) => number) | undefined;
  /** Ends the decoder's input, and reports whether the compressed stream was complete. */
  readonly isComplete: (decoder: ChunkDecoder) => Promise<boolean>;
}

/** Receives the decompressed bytes. */
interface Output {
  /** Limit for the decompressed bytes. */
  readonly maxBytes: number;
  /** @throws {TailraceError} `limit`. */
  add(chunk: Uint8Array): void;
}

const chunkBytes = 64 << 10;
const options = { chunkSize: chunkBytes };
const zlibWindowBytes = 32 << 10;
/** `ZSTD_d_windowLogMax`: HTTP allows a window of 8 MiB (RFC 9659). */
const zstdWindowLog = { parameter: 100, max: 23 };

const zstdStreaming: Streaming = {
  create: () => zlib.createZstdDecompress({ ...options, params: { [zstdWindowLog.parameter]: zstdWindowLog.max } }),
  windowBytes: 2 ** zstdWindowLog.max,
  isComplete: isBetweenFrames,
};

const encodings: readonly Encoding[] = [
  {
    name: "gzip",
    isRepeatable: true,
    ...decodedBy(() => zlib.createGunzip(options), zlibWindowBytes),
    compressor: "gzip",
  },
  {
    name: "deflate",
    isRepeatable: false,
    ...decodedBy(createInflate, zlibWindowBytes),
    compressor: "deflate",
  },
  {
    name: "br",
    isRepeatable: false,
    ...decodedBy(() => zlib.createBrotliDecompress(options), 16 << 20, brotliWindowBytes),
    compressor: "brotliCompress",
  },
  {
    name: "zstd",
    isRepeatable: true,
    // Don't use the streaming decoder on Deno (2.9), where an error after the first chunk can't be caught.
    streaming: "Deno" in globalThis ? undefined : zstdStreaming,
    decompress: decompressZstd,
    compressor: "zstdCompress",
  },
];

async function decompressZstd(compressed: Uint8Array, output: Output): Promise<number> {
  const bytes = zstdFrameBytes(compressed);
  if (bytes === undefined) throw new Error("it is truncated, or not a zstd frame");
  try {
    output.add(zlib.zstdDecompressSync(compressed.subarray(0, bytes), { maxOutputLength: output.maxBytes }));
    return bytes;
  } catch (error) {
    const isTooLarge = error instanceof Error && "code" in error && error.code === "ERR_BUFFER_TOO_LARGE";
    throw isTooLarge ? tooLarge(output.maxBytes) : error;
  }
}

/** A zstd frame that decompresses to a single byte, which is also the last byte of the frame. */
const probeFrame = Uint8Array.of(0x28, 0xb5, 0x2f, 0xfd, 0x20, 1, 9, 0, 0, 0x78);

/**
 * A zstd decoder reports no error for truncated input. So this function detects truncation by checking whether the
 * decoder can still decode another frame.
 */
async function isBetweenFrames(decoder: ChunkDecoder): Promise<boolean> {
  // Write the probe in two parts. Written at once, it would be decoded even if the input had ended in the middle of a
  // frame header.
  for await (const _ of decoder.write(probeFrame.subarray(0, 1))) return false;
  let isFound = false;
  for await (const output of decoder.end(probeFrame.subarray(1))) {
    if (isFound || output.length !== 1 || output[0] !== probeFrame.at(-1)) return false;
    isFound = true;
  }
  return isFound;
}

/** The value of `accept-encoding` for clients. */
export const acceptedEncodings = encodings.map(({ name }) => name).join(", ");

/** An extra byte that is written after the body, to detect truncation. */
const beyondEnd = Uint8Array.of(0);

/**
 * Decompresses with one of the runtime's zlib streams. On Deno, the `br` decoder reports no error if its input is
 * truncated. So each decoder gets one extra byte. If it consumes that byte, the input was truncated.
 */
function decodedBy(
  create: Streaming["create"],
  windowBytes: number,
  aheadBytes?: Streaming["aheadBytes"],
): Pick<Encoding, "decompress" | "streaming"> {
  const isComplete = async (decoder: ChunkDecoder) => {
    for await (const _ of decoder.end(beyondEnd)) return false;
    return decoder.unusedBytes === beyondEnd.length;
  };
  const decompress: Encoding["decompress"] = (compressed, output) =>
    new Promise((resolve, reject) => {
      const decoder = create(compressed);
      decoder.on("data", (chunk: Uint8Array) => {
        try {
          output.add(chunk);
        } catch (error) {
          decoder.destroy();
          reject(error);
        }
      });
      decoder.on("error", reject);
      decoder.on("end", () => {
        const { bytesWritten } = decoder;
        if (bytesWritten > 0 && bytesWritten <= compressed.length) resolve(bytesWritten);
        else reject(new Error("it is truncated"));
      });
      decoder.write(compressed);
      decoder.end(beyondEnd);
    });
  return { decompress, streaming: { create, windowBytes, aheadBytes, isComplete } };
}

/** Brotli fills its window before it gives any output. The first bits bound the window (RFC 7932, section 9.1). */
function brotliWindowBytes([first = 0]: Uint8Array): number {
  return 2 ** ((first & 1) === 0 ? 16 : 17 + ((first >> 1) & 7));
}

/** Accepts `deflate` with or without the zlib header. The standard requires that header, but some clients omit it. */
function createInflate([first = 0, second = 0]: Uint8Array): Decoder {
  const hasHeader = (first & 0x0f) === 8 && first >> 4 <= 7 && ((first << 8) | second) % 31 === 0;
  return hasHeader ? zlib.createInflate(options) : zlib.createInflateRaw(options);
}

/** The standard name of an encoding, in lower case: `x-gzip` is an old name of `gzip`. */
export function encodingName(text: string): string {
  const name = text.trim().toLowerCase();
  return name === "x-gzip" ? "gzip" : name;
}

/**
 * The names in a `content-encoding` header, in the order in which they were applied; without `identity`.
 * @throws {TailraceError} `not_built`: an encoding isn't supported.
 */
export function encodingsIn(header: string | undefined): string[] {
  if (header === undefined) return [];
  const names = header.split(",").map(encodingName);
  const compressed = names.filter((name) => name !== "" && name !== "identity");
  if (compressed.length > encodingsMax) {
    const why = `it names ${compressed.length} encodings, more than ${encodingsMax}`;
    throw invalidField(encodingHeader, why, "Compress the body once");
  }
  for (const name of compressed) encodingOf(name);
  return compressed;
}

function encodingOf(name: string): Encoding {
  const encoding = encodings.find((known) => known.name === name);
  if (encoding !== undefined) return encoding;
  const words = {
    what: "Cannot decompress the request body",
    why: `this node does not support the encoding ${JSON.stringify(name.slice(0, 40))}`,
    todo: `Use one of ${acceptedEncodings}, or send the body uncompressed`,
  };
  throw new TailraceError("not_built", words, { field: encodingHeader });
}

/** Whether the error rejects the request's encoding. The response then needs `accept-encoding`. */
export function isUnsupportedEncoding(detail: ErrorDetail | undefined): boolean {
  return detail?.reason === Reason.NOT_BUILT && detail.field === encodingHeader;
}

/**
 * Decompresses a body. The result stays reserved in `memory`.
 * @param names As `encodingsIn` returns them.
 * @throws {TailraceError} `limit`: the output is larger than `maxBytes`; `invalid_field`: the body is corrupt, or is
 *   not in the named encoding.
 */
export async function decompress(
  body: Uint8Array,
  names: readonly string[],
  { maxBytes, memory }: { readonly maxBytes: number; readonly memory?: HeldBody | undefined },
): Promise<Uint8Array> {
  let bytes = body;
  for (const name of names.toReversed()) bytes = await decompressOnce(bytes, encodingOf(name), maxBytes, memory);
  return bytes;
}

async function decompressOnce(
  compressed: Uint8Array,
  { name, isRepeatable, decompress }: Encoding,
  maxBytes: number,
  memory: HeldBody | undefined,
): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  const add = (chunk: Uint8Array) => {
    bytes += chunk.length;
    if (bytes > maxBytes) throw tooLarge(maxBytes);
    memory?.reserve(chunk.length);
    chunks.push(chunk);
  };
  try {
    let at = 0;
    for (let parts = 0; parts === 0 || (isRepeatable && at < compressed.length); parts++) {
      if (parts === partsMax) throw new Error(`it has more than ${partsMax} concatenated parts`);
      const decode = () => decompress(compressed.subarray(at), { maxBytes, add });
      at += await (memory?.decoding(decode) ?? decode());
    }
    if (at < compressed.length) throw new Error(`the compressed data ends at byte ${at} of ${compressed.length}`);
    return plainBytes(Buffer.concat(chunks, bytes));
  } catch (error) {
    throw corrupt(name, error);
  }
}

function corrupt(name: string, error: unknown): Error {
  if (error instanceof TailraceError || error instanceof CallEndedError) return error;
  const hint = "Send the complete compressed body, or omit the Content-Encoding header";
  const why = errorMessageOf(error);
  return invalidField("body", `it is not valid ${name}: ${why}`, hint);
}

interface ChunkLimits {
  /** Applies only to encodings that this runtime can't decompress incrementally. */
  readonly maxBytes: number;
  readonly memory: HeldBody;
}

/**
 * Decompresses a body of any size while it arrives. Fails like `decompress`.
 * @param names As `encodingsIn` returns them.
 */
export function decompressChunks(
  body: AsyncIterableIterator<Uint8Array>,
  names: readonly string[],
  limits: ChunkLimits,
): AsyncIterableIterator<Uint8Array> {
  let chunks = body;
  for (const encoding of names.toReversed().map(encodingOf)) {
    const { streaming } = encoding;
    chunks = streaming ? streamed(chunks, encoding, streaming, limits.memory) : buffered(chunks, encoding, limits);
  }
  return chunks;
}

/** This many leading bytes are enough to choose a decoder. */
const headBytes = 2;

async function* streamed(
  chunks: AsyncIterable<Uint8Array>,
  { name, isRepeatable }: Encoding,
  { create, windowBytes, aheadBytes, isComplete }: Streaming,
  memory: HeldBody,
): AsyncGenerator<Uint8Array, void> {
  let decoder: ChunkDecoder | undefined;
  let compressed: Uint8Array = new Uint8Array(0);
  let ahead: number | undefined;
  let heldBytes = 0;
  try {
    for await (const chunk of chunks) {
      compressed = compressed.length === 0 ? chunk : joinBytes([compressed, chunk]);
      try {
        while (compressed.length >= (decoder === undefined ? headBytes : 1)) {
          ahead ??= aheadBytes?.(compressed) ?? 0;
          decoder ??= new ChunkDecoder(create(compressed));
          const outputs = decoder.write(compressed);
          for (;;) {
            // Few decoders may run at a time while they can fill a window that doesn't count yet.
            const next = () => outputs.next();
            const { done, value: output } = await (heldBytes < ahead ? memory.decoding(next) : next());
            if (done) break;
            const unseenBytes = output.length < chunkBytes ? 0 : ahead - heldBytes;
            const grownBytes = Math.min(Math.max(output.length, unseenBytes), windowBytes - heldBytes);
            memory.reserve(grownBytes);
            heldBytes += grownBytes;
            yield output;
          }
          compressed = compressed.subarray(compressed.length - decoder.unusedBytes);
          if (compressed.length === 0) break;
          if (!isRepeatable) throw new Error("it has trailing bytes");
          decoder.close();
          decoder = undefined;
        }
      } catch (error) {
        throw corrupt(name, error);
      }
    }
    const isWhole = decoder !== undefined && (await isComplete(decoder).catch(() => false));
    if (!isWhole) throw corrupt(name, "it is truncated");
  } finally {
    decoder?.close();
    memory.release(heldBytes);
  }
}

async function* buffered(
  chunks: AsyncIterable<Uint8Array>,
  encoding: Encoding,
  { maxBytes, memory }: ChunkLimits,
): AsyncGenerator<Uint8Array, void> {
  const compressed: Uint8Array[] = [];
  let heldBytes = 0;
  try {
    for await (const chunk of chunks) {
      if (heldBytes + chunk.length > maxBytes) throw tooLarge(maxBytes);
      memory.reserve(chunk.length);
      heldBytes += chunk.length;
      addChunk(compressed, chunk);
    }
    const whole = await decompressOnce(joinBytes(compressed), encoding, maxBytes, memory);
    heldBytes += whole.length;
    yield whole;
  } finally {
    memory.release(heldBytes);
  }
}

/** For the connect-es handlers, which compress and decompress each message separately. */
export const compressions: readonly Compression[] = compressionsWithin(undefined);

/**
 * @param memory The memory of one call. It holds the last message that was decompressed.
 * @param prepare Resolves with the bytes that connect-es should decode, or rejects with a `ConnectError`.
 */
export function compressionsWithin(
  memory: HeldBody | undefined,
  prepare?: (message: Uint8Array) => Promise<Uint8Array>,
): Compression[] {
  let lastBytes = 0;
  return encodings.map(({ name, compressor }) => ({
    name,
    compress(bytes) {
      const run = () => compress(compressor, bytes);
      // A live record must not wait behind bulk reads.
      return bytes.length < briefBytes ? run() : inCompressorSlot(memory?.client.name ?? "", run);
    },
    async decompress(bytes, maxBytes) {
      if (bytes.length === 0) return new Uint8Array(0);
      try {
        memory?.release(lastBytes);
        const message = await decompress(bytes, [name], { maxBytes, memory });
        lastBytes = message.length;
        return new Uint8Array(prepare ? await prepare(message) : message);
      } catch (error) {
        if (error instanceof ConnectError) throw error;
        if (error instanceof CallEndedError)
          throw new ConnectError(error.message, error.kind === "deadline" ? Code.DeadlineExceeded : Code.Canceled);
        if (error instanceof TailraceError && error.facts.retryAfterMs !== undefined) throw rejectionOf(error);
        // This error has no `ErrorDetail` yet. `completeErrors` adds it to the response.
        const isTooLarge = error instanceof TailraceError && error.reason === "limit";
        throw new ConnectError(errorMessageOf(error), isTooLarge ? Code.ResourceExhausted : Code.InvalidArgument);
      }
    },
  }));
}
