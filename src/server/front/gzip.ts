/**
 * Compresses the responses of all fronts. A response is sent as it is if it is small, live or incompressible, or if too
 * many are being compressed.
 * @module
 */
import { constants, crc32 } from "node:zlib";
import { byteLengthOf, joinBytes } from "../../base/bytes.ts";
import { isWithinShare } from "../../model/client-share.ts";
import { encodingName } from "../../protocol/compression.ts";
import { compress, inCompressorSlot } from "../../protocol/compressor.ts";
import type { Call } from "../service/call/call.ts";
import type { ApiContext } from "../service/context.ts";
import { qualitiesIn } from "./web-request.ts";

type Parts = readonly Uint8Array[];

export const gzipHeaders = { "content-encoding": "gzip" } as const;

/** A smaller response arrives in the first round trip of a connection anyway. */
const gzipMinBytes = 16 << 10;
/** Limit on a response that is compressed in one piece. */
const wholeMaxBytes = 32 << 20;
/** Limit on the responses that are being compressed, or wait for it. */
export const responsesMax = 256;
/** Compression must shrink the data to this fraction. Base64 alone shrinks to 0.76. */
const worthwhileRatio = 0.9;
const sampleWindows = 4;
const windowBytes = 4 << 10;
const zlibStateBytes = 384 << 10;

/** Whether a value of `accept-encoding` allows gzip, and doesn't prefer `identity` (RFC 9110, section 12.5.3). */
export function acceptsGzip(header: string | undefined): boolean {
  const qualities = new Map(qualitiesIn(header).map(({ name, quality }) => [encodingName(name), quality]));
  const qualityOf = (name: string) => qualities.get(name) ?? qualities.get("*") ?? 0;
  return qualityOf("gzip") > 0 && qualityOf("gzip") >= qualityOf("identity");
}

/** Whether a response of this length is a candidate for compression. Its entity tag must then be weak. */
export function mayGzip({ isLive, channel }: Call, length = gzipMinBytes): boolean {
  return length >= gzipMinBytes && !isLive && acceptsGzip(channel.header("accept-encoding"));
}

export class Gzip {
  readonly #api: Pick<ApiContext, "responseMemory" | "allocated">;
  readonly #byClient = new Map<string, number>();
  #responses = 0;

  constructor(api: Pick<ApiContext, "responseMemory" | "allocated">) {
    this.#api = api;
  }

  /**
   * Compresses a body, and adds the result to the call's reservation. `parts` aren't read after the call has ended.
   * @returns Undefined if the body should be sent as it is.
   */
  async whole(call: Call, parts: Parts): Promise<Uint8Array<ArrayBuffer> | undefined> {
    const length = byteLengthOf(parts);
    if (!mayGzip(call, length) || length > wholeMaxBytes || !this.#admit(call)) return undefined;
    const work = this.#inSlot(call, length, async () => {
      if (length > 4 * gzipMinBytes && !(await shrinks(sampleOf(parts)))) return undefined;
      if (call.ended !== undefined) throw call.ended;
      this.#api.allocated?.(length);
      const output = await compress("gzip", joinBytes(parts));
      return output.length <= worthwhileRatio * length ? output : undefined;
    });
    const output = await call.race(work.finally(() => this.#leave(call)));
    this.#api.responseMemory.add(call, output?.length ?? 0);
    return output;
  }

  /**
   * For a body that is produced while the client reads. The call counts toward `responsesMax` until its response ends.
   * @param start The first part of the body.
   * @returns A function that begins the body, or undefined if the body should be sent as it is.
   */
  async streamed(call: Call, start: Uint8Array): Promise<(() => BodyEncoder) | undefined> {
    if (!mayGzip(call) || !this.#admit(call)) return undefined;
    call.channel.whenClosed(() => this.#leave(call));
    const run = <T>(bytes: number, work: () => Promise<T>) => call.race(this.#inSlot(call, bytes, work));
    if (start.length >= gzipMinBytes && !(await run(0, () => shrinks(sampleOf([start]))))) return undefined;
    return () => {
      const blocks = new GzipBlocks();
      return (part, isLast) => run(part.length, () => blocks.add(part, isLast));
    };
  }

  #admit({ clientName }: Call): boolean {
    const own = (this.#byClient.get(clientName) ?? 0) + 1;
    if (!isWithinShare(own, responsesMax - this.#responses - 1)) return false;
    this.#byClient.set(clientName, own);
    this.#responses++;
    return true;
  }

  #leave({ clientName }: Call): void {
    const own = (this.#byClient.get(clientName) ?? 0) - 1;
    if (own > 0) this.#byClient.set(clientName, own);
    else this.#byClient.delete(clientName);
    this.#responses--;
  }

  /** While `work` runs, the reservation also covers a copy of the input, the output and the compressor. */
  #inSlot<T>(call: Call, inputBytes: number, work: () => Promise<T>): Promise<T> {
    const { responseMemory } = this.#api;
    const bytes = 2 * inputBytes + zlibStateBytes;
    const done = inCompressorSlot(call.clientName, () => {
      if (call.ended !== undefined) throw call.ended;
      responseMemory.add(call, bytes);
      return work().finally(() => responseMemory.add(call, -bytes));
    });
    return responseMemory.pin(call, done);
  }
}

/** Returns the bytes to send for the next part of a body. There may be none yet. */
export type BodyEncoder = (part: Uint8Array, isLast: boolean) => Promise<Uint8Array>;

/** Copies evenly spaced windows of a body. */
function sampleOf(parts: Parts): Uint8Array {
  const stepBytes = Math.floor(byteLengthOf(parts) / sampleWindows);
  const pieces: Uint8Array[] = [];
  let at = 0;
  for (const part of parts) {
    for (let window = 0; window < sampleWindows; window++) {
      const start = window * stepBytes - at;
      const end = start + windowBytes;
      if (start < part.length && end > 0) pieces.push(part.subarray(Math.max(start, 0), end));
    }
    at += part.length;
  }
  return joinBytes(pieces);
}

async function shrinks(sample: Uint8Array): Promise<boolean> {
  return (await compress("deflateRaw", sample)).length <= worthwhileRatio * sample.length;
}

const blockBytes = 128 << 10;
/** Deflate, with no name and no time (RFC 1952). */
const gzipHead = Uint8Array.of(0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff);

/**
 * One gzip member of independently compressed blocks, as `pigz -i` writes it. So a slow reader holds no compressor, and the
 * output doesn't depend on how the body was split into parts.
 */
class GzipBlocks {
  #rest = new Uint8Array(0);
  #hasBegun = false;
  #crc = 0;
  #length = 0;

  async add(part: Uint8Array, isLast: boolean): Promise<Uint8Array> {
    const output = this.#hasBegun ? [] : [gzipHead];
    this.#hasBegun = true;
    let input = joinBytes([this.#rest, part]);
    for (; input.length > blockBytes; input = input.subarray(blockBytes))
      output.push(await this.#block(input.subarray(0, blockBytes), constants.Z_SYNC_FLUSH));
    if (isLast) output.push(await this.#block(input, constants.Z_FINISH), this.#trailer());
    else this.#rest = input.slice();
    return joinBytes(output);
  }

  #block(bytes: Uint8Array, finishFlush: number): Promise<Uint8Array<ArrayBuffer>> {
    this.#crc = crc32(bytes, this.#crc);
    this.#length += bytes.length;
    return compress("deflateRaw", bytes, { finishFlush });
  }

  #trailer(): Uint8Array<ArrayBuffer> {
    const view = new DataView(new ArrayBuffer(8));
    view.setUint32(0, this.#crc, true);
    view.setUint32(4, this.#length, true);
    return new Uint8Array(view.buffer);
  }
}
