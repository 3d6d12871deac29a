/**
 * Sends the client's tokens through a Connect transport that knows nothing of them.
 * @module
 */
import type { Transport } from "@connectrpc/connect";
import { CallLimit, withRenewal, withToken } from "./fetch-transport.ts";
import type { Tokens } from "./tokens.ts";

/** Sets the header `authorization` before the transport's interceptors run, so they can replace it. */
export function withBearer(transport: Transport, tokens: Tokens | undefined): Transport {
  if (tokens === undefined) return transport;
  return {
    async unary(method, signal, timeoutMs, header, input, context) {
      const chosen = tokens.of(context);
      const limit = new CallLimit(signal, timeoutMs);
      return await limit.run(async () => {
        const response = await withRenewal(chosen, header, (header) =>
          transport.unary(method, signal, timeoutMs, header, input, context),
        );
        limit.end();
        return response;
      });
    },
    async stream(method, signal, timeoutMs, header, input, context) {
      const chosen = tokens.of(context);
      const limit = new CallLimit(signal, timeoutMs);
      return await limit.run(() =>
        withToken(chosen, header, async (header, failed) => {
          limit.end();
          const response = await transport.stream(method, signal, timeoutMs, header, input, context);
          async function* messages() {
            try {
              yield* response.message;
            } catch (error) {
              failed(error);
              throw error;
            }
          }
          return { ...response, message: messages() };
        }),
      );
    },
  };
}
