/**
 * Reads a request's JSON. A scan checks the limits while the bytes arrive, because parsing multiplies their memory.
 * @module
 */
import { busy, type Holding } from "./admission.ts";
import { InvalidRequest, tooLarge } from "./chat-error.ts";
import { limits } from "./limits.ts";
import { pacer } from "./pace.ts";
import { isObject, narrowed } from "./values.ts";

/** A body with the whole history of a full chat still gets its proper error. */
const bodyExtraBytes = 1 << 20;
/** Text counts three times toward this, or toward a higher limit of the body: an escape may triple a character. */
const escapedMaxBytes = 65 << 20;
const stepBytes = 256 << 10;
/** Cloudflare doesn't let one request wake another, so an upload polls whether it was evicted. */
const evictionPollMs = 250;

const malformed = "The body must be JSON in UTF-8, with finite numbers";
const tooDeep = `The body is nested deeper than the limit of ${limits.depthMax}. Send flatter data`;
const sendLess = "Send less, or only the last message";

/** @throws {ChatError} if the body is malformed or exceeds a limit. */
export async function readJson(request: Request, upload: Holding, chatMaxBytes: number): Promise<unknown> {
  const scan = new Scan();
  const text = await readText(request, { upload, scan, chatMaxBytes });
  const body: unknown = orMalformed(() => JSON.parse(text));
  if (scan.maxDepth > limits.depthMax && !(isObject(body) && Array.isArray(body["messages"]))) {
    throw new InvalidRequest(tooDeep);
  }
  return body;
}

async function readText(
  request: Request,
  { upload, scan, chatMaxBytes }: { readonly upload: Holding; readonly scan: Scan; readonly chatMaxBytes: number },
): Promise<string> {
  const reader = request.body?.getReader();
  if (reader === undefined) return "";
  const maxBytes = chatMaxBytes + bodyExtraBytes;
  const decoder = new TextDecoder("utf-8", { fatal: true });
  const texts: string[] = [];
  const pace = pacer();
  let isEvicted = false;
  upload.evict = () => {
    isEvicted = true;
    texts.length = 0;
  };
  // Cancelling a cloned body resolves only when its twin is cancelled too.
  const cancel = () => void reader.cancel().catch(() => {});
  const polling = setInterval(() => isEvicted && cancel(), evictionPollMs);
  try {
    for (;;) {
      const { done, value } = await reader.read().catch(() => Promise.reject(new InvalidRequest(malformed)));
      if (isEvicted) throw busy(`A stalled upload has ended, because one user's requests have ${maxBytes} bytes`);
      if (done && upload.bytes + 2 * scan.textBytes > Math.max(maxBytes, escapedMaxBytes)) throw tooLarge(chatMaxBytes);
      if (done) return texts.join("") + orMalformed(() => decoder.decode());
      const bytes = upload.bytes + value.length;
      if (bytes > maxBytes) throw tooLarge(chatMaxBytes);
      if (!upload.grow(bytes, maxBytes)) throw busy(`The requests of one user have ${maxBytes} bytes`);
      for (let at = 0; at < value.length; at += stepBytes) {
        const step = value.subarray(at, at + stepBytes);
        scan.add(step);
        const text = orMalformed(() => decoder.decode(step, { stream: true }));
        texts.push(text.length === step.length ? text : narrowed(text));
        await pace();
      }
    }
  } catch (error) {
    cancel();
    throw error;
  } finally {
    clearInterval(polling);
    upload.evict = undefined;
  }
}

function orMalformed<Result>(parse: () => Result): Result {
  try {
    return parse();
  } catch {
    throw new InvalidRequest(malformed);
  }
}

const quote = 0x22;
const backslash = 0x5c;

/** Measures JSON without checking its grammar. */
class Scan {
  maxDepth = 0;
  /** Of the strings that have ended. */
  textBytes = 0;
  #depth = 0;
  #values = 0;
  #isInString = false;
  #isEscaped = false;
  /** These two describe the current string, or else the last one. */
  #stringBytes = 0;
  #isText = false;
  /** The number or literal so far. */
  #word = "";

  add(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length;) {
      if (this.#isInString) at = this.#addString(bytes, at);
      else this.#addSyntax(bytes[at++] as number);
    }
    const { depthMax, valuesMax, textMaxBytes } = limits;
    if (this.maxDepth > depthMax + 1) throw new InvalidRequest(tooDeep);
    if (this.#values > valuesMax) {
      throw new InvalidRequest(`The body has more values than the limit of ${valuesMax}. ${sendLess}`);
    }
    if (this.textBytes + (this.#isInString && this.#isText ? this.#stringBytes : 0) > textMaxBytes) {
      throw new InvalidRequest(`The body has more text than the limit of ${textMaxBytes} bytes. ${sendLess}`);
    }
  }

  /** Returns the position behind the string, or the end of the bytes. */
  #addString(bytes: Uint8Array, start: number): number {
    let isEscaped = this.#isEscaped;
    let isText = this.#isText;
    let at = start;
    for (; at < bytes.length; at++) {
      const byte = bytes[at] as number;
      // `narrowed` would make a valid escape of this.
      if (isEscaped && byte > 0x7f) throw new InvalidRequest(malformed);
      if (isEscaped) isEscaped = false;
      else if (byte === quote) break;
      else if (byte === backslash) isEscaped = isText = true;
      else if (byte >= 0x7f) isText = true;
    }
    this.#isEscaped = isEscaped;
    this.#isText = isText;
    this.#stringBytes += at - start;
    if (at === bytes.length) return at;
    this.#isInString = false;
    if (isText) this.textBytes += this.#stringBytes;
    return at + 1;
  }

  #addSyntax(byte: number): void {
    const character = byte <= 0x20 ? " " : String.fromCharCode(byte);
    switch (character) {
      case " ":
        break;
      case '"':
        this.#isInString = true;
        this.#isText = false;
        this.#stringBytes = 0;
        break;
      case "[":
      case "{":
        this.#values++;
        this.maxDepth = Math.max(this.maxDepth, ++this.#depth);
        break;
      case "]":
      case "}":
        this.#depth--;
        break;
      case ",":
        this.#values++;
        break;
      case ":":
        if (!this.#isText) this.textBytes += this.#stringBytes;
        if (this.#stringBytes <= limits.nameMaxBytes) break;
        throw new InvalidRequest(`A field's name is longer than the limit of ${limits.nameMaxBytes} bytes`);
      default:
        this.#word += character;
        if (this.#word.length <= limits.numberMaxLength) return;
        throw new InvalidRequest(
          `The body is not JSON, or a number is longer than the limit of ${limits.numberMaxLength}`,
        );
    }
    if (this.#word === "") return;
    // `JSON.parse` would accept 1e999, which is stored as null.
    if (Math.abs(Number(this.#word)) === Number.POSITIVE_INFINITY) throw new InvalidRequest(malformed);
    this.#word = "";
  }
}
