/**
 * `tailrace/client/http2`: HTTP/2 for the client on Node, Bun and Deno, with the implementation that nodes use among
 * themselves. Unlike `fetch`, it can stream a request while the response arrives, and present a client certificate.
 * @module
 */

import { checkServerIdentity } from "node:tls";
import { systemClock } from "../host/clock.ts";
import { type ClientTls, Http2Client } from "../http/http2-client.ts";
import { sendPipelined } from "./append/pipelined-sender.ts";
import type { Http } from "./page-client.ts";
import { type Certificates, renewable } from "./transport/certificates.ts";
import { askForGzip, createFetchTransport, type Post } from "./transport/fetch-transport.ts";
import { connectionWindowBytes, decompressed, postOver } from "./transport/http2-post.ts";
import { trackCalls } from "./transport/open-calls.ts";
import { renewedAfterFreeze } from "./transport/thaw.ts";

export type { Certificates };

/**
 * Creates the value for the `http` option of `connect()`. Import this function from `tailrace/client/http2`.
 * @param certificates Used for `https://` addresses. If this is a function, it is called for each new connection, so it
 *   can read renewed files. If such a call fails, the previous certificates are used.
 * @throws {Error} The certificates can't be used.
 */
export function http2(certificates: Certificates | (() => Certificates) = {}): Http {
  const tls = { files: renewable(certificates), isRequired: true, checkServer: checkServerIdentity };
  return {
    transportTo: (baseUrl, tokens) =>
      renewedAfterFreeze(() => createFetchTransport({ baseUrl, tokens, post: postTo(baseUrl, tls) })),
    pipeline: sendPipelined,
  };
}

function postTo(address: string, tls: ClientTls): Post {
  const options = { clock: systemClock, tls, connectionWindowBytes, holdsProcess: false };
  const client = new Http2Client(new URL(address).origin, options);
  const beginCall = trackCalls(() => client.close());
  return (url, request) => {
    askForGzip(url, request.headers);
    return postOver(client, url, request, beginCall()).then(decompressed);
  };
}
