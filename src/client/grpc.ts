/**
 * `tailrace/client/grpc`: gRPC for the client on Node, Bun and Deno. `@connectrpc/connect-node` speaks the protocol.
 * This module adds what the rest of the client expects of a transport: tokens, and calls that end with their reader.
 * @module
 */
import { ConnectError, type Transport } from "@connectrpc/connect";
import { compressionGzip, createGrpcTransport } from "@connectrpc/connect-node";
import { sendPipelined } from "./append/pipelined-sender.ts";
import { marked } from "./common/errors.ts";
import type { Http } from "./page-client.ts";
import { withBearer } from "./transport/bearer.ts";
import { type Certificates, renewable } from "./transport/certificates.ts";
import { askForGzip, CallLimit, failureOf, messageMaxBytes, wrongServerStatus } from "./transport/fetch-transport.ts";
import { GrpcConnection } from "./transport/grpc-connection.ts";
import { trackCalls } from "./transport/open-calls.ts";
import { renewedAfterFreeze } from "./transport/thaw.ts";
import type { Tokens } from "./transport/tokens.ts";

export type { Certificates };

/**
 * Creates the value for the `http` option of `connect()` that makes all calls with gRPC. Import this function from
 * `tailrace/client/grpc`.
 * @param certificates The same as for `http2()`.
 * @throws {Error} The certificates can't be used.
 */
export function grpc(certificates: Certificates | (() => Certificates) = {}): Http {
  const files = renewable(certificates);
  return {
    transportTo: (address, tokens) =>
      renewedAfterFreeze(() => transportTo(address, new GrpcConnection(address, files), tokens)),
    pipeline: sendPipelined,
  };
}

function transportTo(baseUrl: string, connection: GrpcConnection, tokens: Tokens | undefined): Transport {
  const plain = createGrpcTransport({
    baseUrl,
    sessionManager: connection,
    readMaxBytes: messageMaxBytes,
    acceptCompression: [compressionGzip],
  });
  const transport = withBearer(plain, tokens);
  const beginCall = trackCalls(() => connection.close());
  const explain = (error: unknown) => Promise.reject(explained(baseUrl, error));

  return {
    async unary(method, signal, timeoutMs, header, input, context) {
      const limit = new CallLimit(signal, timeoutMs);
      const endCall = beginCall();
      const send = () => {
        const headers = askForGzip(method.name, new Headers(header));
        return transport.unary(method, limit.signal, timeoutMs, headers, input, context).catch(explain);
      };
      try {
        return await limit.run(send);
      } finally {
        limit.end();
        endCall();
      }
    },

    async stream(method, signal, timeoutMs, header, input, context) {
      const limit = new CallLimit(signal, timeoutMs);
      // Every way in which the call ends aborts this controller, which closes the stream and releases the connection.
      const call = new AbortController();
      const end = () => {
        limit.end();
        call.abort();
      };
      call.signal.addEventListener("abort", beginCall());
      limit.signal.addEventListener("abort", end);
      const open = () => transport.stream(method, call.signal, timeoutMs, header, input, context).catch(explain);
      const response = await limit.run(open).catch((error) => {
        end();
        throw error;
      });
      async function* messages() {
        try {
          yield* response.message;
        } catch (error) {
          throw failureOf(error, limit.signal);
        } finally {
          end();
        }
      }
      return { ...response, message: messages() };
    },
  };
}

/** Names the address if a server doesn't answer with gRPC. Connect has the HTTP status only in its message. */
function explained(address: string, error: unknown): unknown {
  if (!(error instanceof ConnectError)) return error;
  const { rawMessage, code, metadata } = error;
  const [found, status = "200"] = /^HTTP (\d+)$|^unsupported content type \w+\//.exec(rawMessage) ?? [];
  if (!found || !wrongServerStatus.test(status)) return error;
  const message = `the response from ${address} (${rawMessage}) is not from a tailrace node's API. Check the address`;
  return marked(new ConnectError(message, code, metadata), {
    isMismatch: true,
    isUnrouted: status === "404",
  });
}
