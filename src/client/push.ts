/**
 * `tailrace/client/push`: receives the requests of a subscription in a `fetch` handler or a Node server. It needs no
 * connection to a node, and has none of the client's code but the codecs.
 * @module
 */
import { errorTextOf } from "../base/error-text.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { bytes, type Codec } from "./common/codec.ts";
import { fetchRequestOf, isNodeRequest, type NodeRequest, type NodeResponse, respond } from "./push-node.ts";
import { fromBase64, PushError, type PushSecrets, type SignatureOptions, verifiedBody } from "./push-signature.ts";
import type { DecodeOptions, StoredRecord } from "./read/stored-record.ts";

export { bytes, type Codec, json, protobuf, text } from "./common/codec.ts";
export { headerText, keyText } from "./read/record-text.ts";
export { type CloseReason, PushError, type PushSecrets, type SignatureOptions, type StoredRecord };

/** The content of a verified request. */
export interface Push<Out> {
  /** The `webhook-id`. A retry with the same records has the same id. */
  readonly id: string;
  readonly subscription: string;
  readonly stream: string;
  /** Together with its offset, this identifies a record. A stream that is created again has another id. */
  readonly streamId: bigint;
  /** The highest number of deliveries among the records, including this one. The signature doesn't cover it. */
  readonly deliveries: number;
  readonly records: StoredRecord<Out>[];
  /** Set if the request reports the stream's close. It then has no records. See the subscription's setting `events`. */
  readonly closed?: { readonly reason: CloseReason; readonly endOffset: number };
}

export interface PushOptions<Out> extends SignatureOptions, DecodeOptions {
  /** Decodes the values. Default: `bytes`. */
  readonly codec?: Codec<never, Out> | undefined;
}

export interface PushHandlerOptions<Out, Context extends unknown[]> extends Omit<PushOptions<Out>, "secret"> {
  /** A function is called for each request, with the handler's further arguments, such as the `env` of a Worker. */
  readonly secret: PushSecrets | ((...context: Context) => PushSecrets | Promise<PushSecrets>);
  /** Receives each error that is answered with 500. Default: `console.error`. */
  readonly onError?: ((error: unknown) => void) | undefined;
}

/** A handler for node:http and Express, and a `fetch` handler. */
export interface PushHandler<Context extends unknown[]> {
  (request: NodeRequest, response: NodeResponse): Promise<void>;
  (request: Request, ...context: Context): Promise<Response>;
}

/**
 * Turns a function into a request handler, which calls it for verified requests only. The handler answers 204 when the
 * function resolves, which acknowledges the records, and 500 if it throws. If the function returns a `Response`, that is
 * the answer. A request that fails verification gets the status of its `PushError`.
 */
export function pushHandler<Out = Uint8Array, Context extends unknown[] = []>(
  options: PushHandlerOptions<Out, Context>,
  handle: (push: Push<Out>, ...context: Context) => unknown,
): PushHandler<Context> {
  const { secret: source, onError = console.error } = options;
  const answer = async (given: Request | NodeRequest, context: Context) => {
    let body: Uint8Array | undefined;
    try {
      const secret = typeof source === "function" ? await source(...context) : source;
      const request = fetchRequestOf(given);
      body = await verifiedBody(request, { ...options, secret });
      const result = await handle(await pushOf(request, body, options), ...context);
      return isResponse(result) ? result : new Response(null, { status: 204 });
    } catch (error) {
      if (error instanceof PushError) return new Response(error.message, { status: error.status });
      onError(error);
      // Only the sender of a verified request learns the error.
      const headers = body ? { "tailrace-error": encodeURIComponent(errorTextOf(error)) } : {};
      return new Response(null, { status: 500, headers });
    }
  };
  const handler = async (request: Request | NodeRequest, ...context: unknown[]): Promise<unknown> => {
    const response = await answer(request, context as Context);
    return isNodeRequest(request) ? await respond(context[0] as NodeResponse, response) : response;
  };
  return handler as PushHandler<Context>;
}

/** `instanceof` isn't enough: some servers replace the global class, and a missed error status would lose records. */
function isResponse(value: unknown): value is Response {
  return value instanceof Response || Object.prototype.toString.call(value) === "[object Response]";
}

/**
 * Reads a request, verifies its signature and time, and decodes its records.
 * @throws {PushError} The request is not an authentic and recent push.
 * @throws {TypeError} The secret is missing or malformed, the body was already read, or the codec rejects a record.
 */
export async function verifyPush<Out = Uint8Array>(
  given: Request | NodeRequest,
  options: PushOptions<Out>,
): Promise<Push<Out>> {
  const request = fetchRequestOf(given);
  return await pushOf(request, await verifiedBody(request, options), options);
}

async function pushOf<Out>(
  request: Request,
  body: Uint8Array,
  options: Omit<PushOptions<Out>, "secret">,
): Promise<Push<Out>> {
  const { codec = bytes, onUndecodable } = options;
  const { records: stored, ...origin } = parseBody(body);
  const records: StoredRecord<Out>[] = [];
  for (const record of stored) {
    try {
      records.push({ ...record, value: (await codec.decode(record.value)) as Out });
    } catch (cause) {
      const why = cause instanceof Error ? cause.message : String(cause);
      const error = new TypeError(`Cannot decode record ${record.offset} of stream "${origin.stream}": ${why}`, {
        cause,
      });
      if (onUndecodable === undefined) throw error;
      await onUndecodable(error, record);
    }
  }
  const id = request.headers.get("webhook-id") ?? "";
  return { id, ...origin, deliveries: Number(request.headers.get("tailrace-deliveries")) || 1, records };
}

interface JsonBody {
  readonly subscription: string;
  readonly stream: string;
  readonly streamId: string;
  readonly records: readonly JsonRecord[];
  readonly closed?: { readonly reason: CloseReason; readonly endOffset: string };
}

/** Bytes are text if they are valid UTF-8, and Base64 otherwise. */
interface JsonValue {
  readonly value?: string;
  readonly valueBase64?: string;
}

interface JsonRecord extends JsonValue {
  readonly offset: string;
  readonly time: string;
  readonly appendTime?: string;
  readonly key?: string;
  readonly keyBase64?: string;
  readonly headers?: readonly (JsonValue & { readonly name: string })[];
}

function parseBody(body: Uint8Array): Omit<Push<Uint8Array>, "id" | "deliveries"> {
  try {
    const { subscription, stream, streamId, records, closed }: JsonBody = JSON.parse(new TextDecoder().decode(body));
    return {
      subscription,
      stream,
      streamId: BigInt(streamId),
      records: records.map(recordOf),
      ...(closed && { closed: { reason: closed.reason, endOffset: Number(closed.endOffset) } }),
    };
  } catch {
    throw new PushError(400, "its body has no records. Check that only a subscription uses this secret");
  }
}

function recordOf(record: JsonRecord): StoredRecord<Uint8Array> {
  const { offset, key, keyBase64, headers = [], time, appendTime = time } = record;
  return {
    value: bytesOf(record.value, record.valueBase64),
    offset: Number(offset),
    key: (key ?? keyBase64) === undefined ? undefined : bytesOf(key, keyBase64),
    headers: headers.map(({ name, value, valueBase64 }) => ({ name, value: bytesOf(value, valueBase64) })),
    time: new Date(time),
    appendTime: new Date(appendTime),
  };
}

function bytesOf(text: string | undefined, base64: string | undefined): Uint8Array {
  return base64 === undefined ? new TextEncoder().encode(text) : fromBase64(base64);
}
