/**
 * Reads one response of HTTP/1.1 (RFC 9112). It keeps the status and two headers, and skips the body, so that the
 * connection can be reused.
 * @module
 */

export interface ResponseHead {
  readonly status: number;
  readonly retryAfter: string | undefined;
  /** The header `tailrace-error`, decoded. */
  readonly error?: string;
}

/** `complete`: the connection can carry another request. `abandoned`: it must be closed. */
export type Progress = "incomplete" | "complete" | "abandoned";

/** Limit on the head, together with all interim (1xx) responses before it. */
export const headMaxBytes = 32 << 10;
/** A new connection costs less than reading a larger body. */
export const bodyMaxBytes = 16 << 10;

type Expected = "status" | "header" | "body" | "chunkSize" | "chunk" | "chunkEnd" | "trailer" | "nothing";

const newline = 0x0a;

export class ResponseReader {
  /** The head of the final response, once it is complete. */
  head: ResponseHead | undefined;
  /** Why the response was abandoned, if that was before the end of its head. */
  problem = "the response is not HTTP/1.1";

  #expected: Expected = "status";
  #budgetBytes = headMaxBytes;
  /** The rest of the body, or of the chunk. */
  #skipBytes = 0;
  #line = "";
  #status = 0;
  #isHttp10 = false;
  /** Repeated headers are joined with commas. */
  readonly #headers = new Map<string, string>();

  read(data: Buffer): Progress {
    for (let at = 0; at < data.length;) {
      const isSkipping = this.#skipBytes > 0;
      const end = isSkipping
        ? Math.min(at + this.#skipBytes, data.length)
        : data.indexOf(newline, at) + 1 || data.length;
      this.#budgetBytes -= end - at;
      if (this.#budgetBytes < 0) {
        this.problem = `the response's head is over the limit of ${headMaxBytes} bytes`;
        return "abandoned";
      }
      const next = isSkipping ? this.#skip(end - at) : this.#addToLine(data.toString("latin1", at, end));
      if (next === undefined) return "abandoned";
      this.#expected = next;
      at = end;
    }
    return this.#expected === "nothing" ? "complete" : "incomplete";
  }

  #skip(bytes: number): Expected {
    this.#skipBytes -= bytes;
    if (this.#skipBytes > 0) return this.#expected;
    return this.#expected === "chunk" ? "chunkEnd" : "nothing";
  }

  /** This method and those below return the next part of the response, or undefined to abandon it. */
  #addToLine(text: string): Expected | undefined {
    if (this.#expected === "nothing") return undefined;
    this.#line += text;
    if (!text.endsWith("\n")) return this.#expected;
    const line = this.#line.trimEnd();
    this.#line = "";
    switch (this.#expected) {
      case "status":
        return this.#readStatus(line);
      case "header":
        return line === "" ? this.#endHead() : this.#readHeader(line);
      case "chunkSize":
        return this.#readChunkSize(line);
      case "chunkEnd":
        return line === "" ? "chunkSize" : undefined;
      case "trailer":
        return line === "" ? "nothing" : "trailer";
      case "body":
      case "chunk":
        return undefined;
    }
  }

  #readStatus(line: string): Expected | undefined {
    const [, minor, status] = /^HTTP\/1\.([01]) ([1-9]\d\d)(?: |$)/.exec(line) ?? [];
    if (status === undefined) return undefined;
    this.#status = Number(status);
    this.#isHttp10 = minor === "0";
    this.#headers.clear();
    return "header";
  }

  #readHeader(line: string): Expected {
    const name = /^(connection|content-length|transfer-encoding|retry-after|tailrace-error):/i
      .exec(line)?.[1]
      ?.toLowerCase();
    if (name === undefined) return "header";
    const value = line.slice(name.length + 1).trim();
    const earlier = this.#headers.get(name);
    this.#headers.set(name, earlier === undefined ? value : `${earlier},${value}`);
    return "header";
  }

  #endHead(): Expected | undefined {
    const status = this.#status;
    const headers = this.#headers;
    if (status < 200) return status === 101 ? undefined : "status";
    const error = headers.get("tailrace-error");
    this.head = { status, retryAfter: headers.get("retry-after"), ...(error && { error: percentDecoded(error) }) };
    this.#budgetBytes = bodyMaxBytes;
    if (this.#isHttp10 || /\bclose\b/i.test(headers.get("connection") ?? "")) return undefined;
    if (status === 204 || status === 304) return "nothing";
    const length = headers.get("content-length");
    const coding = headers.get("transfer-encoding");
    if (coding !== undefined) return /^chunked$/i.test(coding) && length === undefined ? "chunkSize" : undefined;
    // Without a length, the body ends with the connection.
    if (length === undefined || !/^\d+$/.test(length)) return undefined;
    return Number(length) === 0 ? "nothing" : this.#beginSkipping(Number(length), "body");
  }

  #readChunkSize(line: string): Expected | undefined {
    if (!/^[\da-f]+\s*(;|$)/i.test(line)) return undefined;
    const bytes = Number.parseInt(line, 16);
    return bytes === 0 ? "trailer" : this.#beginSkipping(bytes, "chunk");
  }

  #beginSkipping(bytes: number, part: "body" | "chunk"): Expected | undefined {
    this.#skipBytes = bytes;
    return bytes > this.#budgetBytes ? undefined : part;
  }
}

function percentDecoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
