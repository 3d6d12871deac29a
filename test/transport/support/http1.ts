/**
 * A raw HTTP/1 client, which shows a response byte for byte.
 * @module
 */
import * as net from "node:net";

export interface Http1Request {
  /** `1.1` by default. */
  readonly version?: string;
  readonly method?: string;
  readonly path: string;
  readonly headers?: Record<string, string>;
  readonly body?: Uint8Array | undefined;
}

export interface Http1Answer {
  readonly status: number;
  /** By lower-case names. */
  readonly headers: ReadonlyMap<string, string>;
  /** Everything after the headers, until the server closed the connection. */
  readonly body: Buffer;
}

const answerMaxMs = 20_000;

/** Sends one request on a connection of its own, and reads until the server closes it. */
export function readAnswer(url: string, request: Http1Request): Promise<Http1Answer> {
  const { version = "1.1", method = "GET", path, headers = {}, body } = request;
  const { hostname, port, host } = new URL(url);
  const length = body === undefined ? {} : { "content-length": String(body.length) };
  const all = Object.entries({ host, connection: "close", ...length, ...headers });
  const head = `${method} ${path} HTTP/${version}\r\n${all.map(([name, value]) => `${name}: ${value}\r\n`).join("")}\r\n`;
  return new Promise((resolve, reject) => {
    const socket = net.connect(Number(port), hostname.replace(/^\[|\]$/g, ""));
    const chunks: Buffer[] = [];
    socket.setTimeout(answerMaxMs, () =>
      socket.destroy(new Error(`${method} ${path}: no response in ${answerMaxMs} ms`)),
    );
    socket.on("data", (chunk: Buffer) => chunks.push(chunk));
    socket.on("error", reject);
    socket.on("end", () => socket.end());
    socket.on("close", () => resolve(parse(Buffer.concat(chunks))));
    socket.write(Buffer.concat([Buffer.from(head), body ?? Buffer.alloc(0)]));
  });
}

function parse(bytes: Buffer): Http1Answer {
  const end = bytes.indexOf("\r\n\r\n");
  const [first = "", ...lines] = bytes.toString("latin1", 0, Math.max(end, 0)).split("\r\n");
  const headers = new Map<string, string>();
  for (const line of lines) {
    const at = line.indexOf(":");
    headers.set(line.slice(0, at).toLowerCase(), line.slice(at + 1).trim());
  }
  return { status: Number(first.split(" ")[1]), headers, body: bytes.subarray(end + 4) };
}
