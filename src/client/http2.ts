/**
 * `tailrace/client/http2`: HTTP/2 for the client on Node, Bun and Deno, with the implementation that nodes use among
 * themselves. Unlike `fetch`, it can stream a request while the response arrives, and present a client certificate.
 * @module
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { checkServerIdentity, createSecureContext } from "node:tls";
import { holdProcess, systemClock, type Timer } from "../host/clock.ts";
import { type ClientTls, Http2Client } from "../http/http2-client.ts";
import type { Http } from "./connect.ts";
import type { Post } from "./fetch-transport.ts";
import { connectionWindowBytes, postOver } from "./http2-post.ts";
import { sendPipelined } from "./pipeline.ts";

/** Contents of PEM files. */
export interface Certificates {
  /** The authorities that the client trusts. Default: those of the runtime. */
  readonly ca?: string | Uint8Array | undefined;
  /** The client's certificate. */
  readonly cert?: string | Uint8Array | undefined;
  /** The private key of the client's certificate. */
  readonly key?: string | Uint8Array | undefined;
}

/** Connections without a call are closed after this time, before a node or proxy would close them. */
const idleMaxMs = 30_000;

/**
 * Creates the value for the `http` option of `connect()`. Import this function from `tailrace/client/http2`.
 * @param certificates Used for `https://` addresses. If this is a function, it is called for each new connection, so it
 *   can read renewed files. If such a call fails, the previous certificates are used.
 * @throws {Error} The certificates can't be used.
 */
export function http2(certificates: Certificates | (() => Certificates) = {}): Http {
  const read = () => checked(typeof certificates === "function" ? certificates() : certificates);
  let keys = read();
  const files = {
    get keys() {
      try {
        if (typeof certificates === "function") keys = read();
      } catch {
        // Keep the previous certificates: while the files are being replaced, the certificate and the key may not
        // match.
      }
      return keys;
    },
  };
  const tls = { files, isRequired: true, checkServer: checkServerIdentity };
  return { postTo: (address) => postTo(address, tls), pipeline: sendPipelined };
}

function checked(certificates: Certificates): ClientTls["files"]["keys"] {
  if (certificates instanceof Promise)
    throw new TypeError("The certificates function must be synchronous, but it returned a promise");
  const keys: { ca?: string; cert?: string; key?: string } = {};
  for (const name of ["ca", "cert", "key"] as const) {
    const given = certificates[name];
    if (given === undefined) continue;
    keys[name] = Buffer.from(given).toString();
    if (!keys[name].includes("-----BEGIN "))
      throw new TypeError(`${name} is not in PEM format. Give the contents of the file, not its path`);
  }
  const { cert, key } = keys;
  if ((cert === undefined) !== (key === undefined)) throw new TypeError("A client certificate needs both cert and key");
  if (cert && key && !new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))) {
    throw new TypeError("key is not the private key of cert");
  }
  createSecureContext(keys);
  return keys;
}

function postTo(address: string, tls: ClientTls): Post {
  const options = { clock: systemClock, tls, connectionWindowBytes, holdsProcess: false };
  const client = new Http2Client(new URL(address).origin, options);
  let openCalls = 0;
  /** Lets the process exit again. The process is kept alive while calls are open. */
  let releaseProcess = () => {};
  let idle: Timer | undefined;
  return (url, request) => {
    if (openCalls++ === 0) {
      idle?.cancel();
      releaseProcess = holdProcess();
    }
    return postOver(client, url, request, () => {
      if (--openCalls > 0) return;
      releaseProcess();
      idle = systemClock.after(idleMaxMs, () => client.close());
    });
  };
}
