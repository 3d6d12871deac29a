import type { DescMethodStreaming, DescMethodUnary, DescService } from "@bufbuild/protobuf";
import type { CallOptions, Client, Transport } from "@connectrpc/connect";
import { AccessService } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { ConsumerService } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { PushService } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { withReason } from "./errors.ts";
import { completeSignals } from "./runtime.ts";

/** The services that the low-level functions, such as `appendBatch`, need. */
export interface TailraceClient {
  readonly log: Client<typeof LogService>;
  readonly streams: Client<typeof StreamService>;
  readonly cluster: Client<typeof ClusterService>;
}

/** All services of a node. */
export interface NodeClient extends TailraceClient {
  readonly access: Client<typeof AccessService>;
  readonly consumers: Client<typeof ConsumerService>;
  readonly push: Client<typeof PushService>;
}

/**
 * Creates clients for the services of a node.
 * @param transport Any Connect transport: from `@connectrpc/connect-web` in a browser, otherwise from
 * `@connectrpc/connect-node`. `AppendStream` needs bidirectional streaming, which browsers don't offer.
 */
export function createClient(transport: Transport): NodeClient {
  completeSignals();
  return {
    log: serviceClient(LogService, transport),
    streams: serviceClient(StreamService, transport),
    cluster: serviceClient(ClusterService, transport),
    access: serviceClient(AccessService, transport),
    consumers: serviceClient(ConsumerService, transport),
    push: serviceClient(PushService, transport),
  };
}

type Message = Record<string, unknown>;

/** Replaces Connect's `createClient`, which is larger and leaves a call open when the caller stops reading it. */
function serviceClient<Service extends DescService>(service: Service, transport: Transport): Client<Service> {
  const calls = service.methods.map((method) => [
    method.localName,
    method.methodKind === "unary"
      ? (input: Message, options?: CallOptions) => unary(transport, method as DescMethodUnary, input, options)
      : (input: Message, options?: CallOptions) => stream(transport, method as DescMethodStreaming, input, options),
  ]);
  return Object.fromEntries(calls);
}

async function unary(transport: Transport, method: DescMethodUnary, input: Message, options: CallOptions = {}) {
  const { signal, timeoutMs, headers, contextValues, onHeader, onTrailer } = options;
  const response = transport.unary(method, signal, timeoutMs, headers, input, contextValues);
  const { header, message, trailer } = await response.catch((error) => Promise.reject(withReason(error)));
  onHeader?.(header);
  onTrailer?.(trailer);
  return message;
}

/** @param input The request, or an iterable of requests. */
function stream(transport: Transport, method: DescMethodStreaming, input: Message, options: CallOptions = {}) {
  const { signal, timeoutMs, headers, contextValues, onHeader, onTrailer } = options;
  const requests =
    method.methodKind === "server_streaming" ? once(input) : (input as unknown as AsyncIterable<Message>);
  const response = transport.stream(method, signal, timeoutMs, headers, requests, contextValues);
  return (async function* () {
    try {
      const { header, message, trailer } = await response;
      onHeader?.(header);
      yield* message;
      onTrailer?.(trailer);
    } catch (error) {
      throw withReason(error);
    }
  })();
}

/** Wraps a single message as a stream. */
export async function* once<T>(message: T): AsyncGenerator<T, void> {
  yield message;
}

/**
 * Returns an iterable that yields `first`, then the results of `rest`. It is not a generator, because a generator can't
 * be closed while it waits for the next request.
 */
export function resumed<T>(first: Promise<IteratorResult<T>>, rest: AsyncIterator<T>): AsyncIterable<T> {
  let next: (() => Promise<IteratorResult<T>>) | undefined = () => first;
  const iterator: AsyncIterator<T> = {
    next() {
      const take = next ?? (() => rest.next());
      next = undefined;
      return take();
    },
    return: async () => (await rest.return?.()) ?? { done: true, value: undefined },
    throw: async (error) => (await rest.throw?.(error)) ?? { done: true, value: undefined },
  };
  return { [Symbol.asyncIterator]: () => iterator };
}
