/**
 * Lets a caller decide how a unary call travels once its node and token are chosen. The code that decides comes with
 * the call, so pages don't load it.
 * @module
 */

import { isMessage } from "@bufbuild/protobuf";
import type { ContextKey, ContextValues, Transport } from "@connectrpc/connect";
import type { Token } from "../common/token.ts";

export interface RoutedCall {
  readonly node: Transport;
  readonly token: Token | undefined;
  readonly context: ContextValues | undefined;
  readonly input: object;
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number | undefined;
}

/** @param finish Takes the response's message, or undefined to send the call as usual. */
export type Detour = <Response>(
  call: RoutedCall,
  finish: (message: object | undefined) => Promise<Response>,
) => Promise<Response>;

export const detourKey: ContextKey<Detour | undefined> = { id: Symbol("detour"), defaultValue: undefined };

export function withDetours(node: Transport, tokenOf: (context?: ContextValues) => Token | undefined): Transport {
  return {
    stream: (...call) => node.stream(...call),
    unary(...call) {
      const [method, signal, timeoutMs, , input, context] = call;
      const detour = context?.get(detourKey);
      if (detour === undefined) return node.unary(...call);
      return detour({ node, token: tokenOf(context), context, input, signal, timeoutMs }, async (message) => {
        if (!isMessage(message, method.output)) return node.unary(...call);
        const none = new Headers();
        return { stream: false, service: method.parent, method, header: none, trailer: none, message };
      });
    },
  };
}
