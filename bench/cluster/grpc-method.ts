/**
 * A minimal gRPC client, so that benchmarks measure the server. Connect's client and grpc-js spend more CPU on a call
 * than many servers do, and differ from each other.
 * @module
 */
import * as http2 from "node:http2";

/** Calls of one method, on one connection. */
export interface GrpcMethod {
  /**
   * Resolves when the response arrives, without decoding it.
   * @throws {Error} if the call fails.
   */
  call(message: Uint8Array): Promise<void>;
  close(): void;
}

/** @param path `/package.Service/Method`. */
export function grpcMethod(url: string, path: string): GrpcMethod {
  const session = http2.connect(url);
  const headers = { ":method": "POST", ":path": path, "content-type": "application/grpc+proto", te: "trailers" };
  return {
    call: (message) =>
      new Promise((resolve, reject) => {
        const stream = session.request(headers);
        let status: string | string[] | undefined;
        let why: string | string[] | undefined;
        const readStatus = (found: http2.IncomingHttpHeaders) => {
          status = found["grpc-status"] ?? status;
          why = found["grpc-message"] ?? why;
        };
        stream.on("response", readStatus);
        stream.on("trailers", readStatus);
        stream.on("error", reject);
        stream.on("close", () => {
          if (status === "0") resolve();
          else reject(new Error(`${path} failed: status ${status ?? "missing"}, ${why ?? "no message"}`));
        });
        stream.resume();
        stream.end(framed(message));
      }),
    close: () => session.close(),
  };
}

/** A streaming call that responds to its messages in order. */
export interface GrpcStream {
  /** Resolves when the response to this message arrives. */
  send(message: Uint8Array): Promise<void>;
  close(): void;
}

/** Credentials for a node that requires TLS and a token. */
export interface Credentials {
  /** Authorities to trust, in PEM. */
  readonly ca: string;
  readonly token: string;
}

/** Opens calls of one method on one connection. */
export function grpcStreams(
  url: string,
  path: string,
  credentials?: Credentials,
): { open(): GrpcStream; close(): void } {
  const session = http2.connect(url, credentials && { ca: credentials.ca });
  const headers = {
    ...{ ":method": "POST", ":path": path, "content-type": "application/grpc+proto", te: "trailers" },
    ...(credentials && { authorization: `Bearer ${credentials.token}` }),
  };
  return {
    open() {
      const stream = session.request(headers);
      const waiting: { resolve: () => void; reject: (error: Error) => void }[] = [];
      let unread: Buffer = Buffer.alloc(0);
      stream.on("data", (chunk: Buffer) => {
        unread = unread.length === 0 ? chunk : Buffer.concat([unread, chunk]);
        while (unread.length >= 5 && unread.length >= 5 + unread.readUInt32BE(1)) {
          unread = unread.subarray(5 + unread.readUInt32BE(1));
          waiting.shift()?.resolve();
        }
      });
      stream.on("error", () => {});
      stream.on("close", () => {
        for (const { reject } of waiting) reject(new Error(`${path} ended`));
      });
      return {
        send: (message) =>
          new Promise((resolve, reject) => {
            waiting.push({ resolve, reject });
            stream.write(framed(message));
          }),
        close: () => stream.end(),
      };
    },
    close: () => session.close(),
  };
}

/** One message, not compressed (gRPC over HTTP/2: Length-Prefixed-Message). */
export function framed(message: Uint8Array): Uint8Array {
  const frame = new Uint8Array(5 + message.length);
  new DataView(frame.buffer).setUint32(1, message.length);
  frame.set(message, 5);
  return frame;
}
