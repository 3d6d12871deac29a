/**
 * Decodes and encodes the hot path of the appends, Read and Tail. They work on serialized messages: records are never
 * decoded or encoded. The calls that each short-lived stream makes take this path too.
 * @module
 */

import { type DescMessage, isMessage, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { assert } from "../../../base/assert.ts";
import { recycle } from "../../../base/buffer-pool.ts";
import { atOnce, type Steps, stepBytes } from "../../../base/steps.ts";
import { errorMessageOf } from "../../../base/thrown.ts";
import { decodeBinary } from "../../../protocol/binary-steps.ts";
import type { HeldBody } from "../../../protocol/body-memory.ts";
import { enveloped, envelopedChunks, type Serialized } from "../../../protocol/framing.ts";
import { checkFields } from "../../../protocol/request-fields.ts";
import type { AppendOptions, BatchSlice } from "../../../stream/types.ts";
import { encodeAppendStreamResponse } from "../../../wire/append-response.ts";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  ReadRequestSchema,
  TailRequestSchema,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { firstFields, malformedRequest, splitRecords } from "../../../wire/split-records.ts";
import type { Endpoint } from "../../service/call/endpoint.ts";
import { encodedOnce } from "../../service/feeds.ts";
import type { RpcOperation } from "../../service/operation.ts";
import { requestMaxAppends } from "../../service/operations/append-many.ts";
import { logService } from "../../service/operations/log-service.ts";
import { type AppendCommand, appendCommand, readQuery, tailQuery } from "../../service/operations/requests.ts";
import { appendResponseBytes, readResponseParts, tailResponseParts } from "../../service/operations/responses.ts";
import { streamService } from "../../service/operations/streams.ts";
import type { TailFrame } from "../../service/operations/tail-frames.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { writeChunks } from "../frame-writing.ts";
import { decodeInTurns } from "../in-turns.ts";
import { serveAppends } from "./part-results.ts";

/** Serves a call on serialized messages. */
export type HotHandler =
  | { readonly kind: "unary"; serve(request: Uint8Array, call: HttpCall): Serialized | Promise<Serialized> }
  /** Writes its responses to the exchange itself. */
  | { readonly kind: "server_streaming"; serve(request: Uint8Array, call: HttpCall): void | Promise<void> }
  | {
      readonly kind: "bidi_streaming";
      serve(requests: AsyncIterable<Uint8Array>, call: HttpCall): AsyncIterable<Serialized>;
    };

export function hotHandlers(api: FrontContext): ReadonlyMap<Endpoint, HotHandler> {
  const { pipeline, limits } = api;
  const append: HotHandler = {
    kind: "unary",
    serve(request, call) {
      const command = decodeInTurns(api, call, decodeAppend(request));
      if (command instanceof Promise) return command.then((decoded) => pipeline.run(logService.append, decoded, call));
      return pipeline.run(logService.append, command, call);
    },
  };
  const appendStream: HotHandler = {
    kind: "bidi_streaming",
    async *serve(requests, call) {
      for await (const receipt of await pipeline.run(logService.appendStream, commandsOf(api, call, requests), call)) {
        yield encodeAppendStreamResponse(appendResponseBytes(receipt));
      }
    },
  };
  const appendMany: HotHandler = {
    kind: "server_streaming",
    async serve(request, call) {
      const appends = firstFields(request, requestMaxAppends + 1).map(decodeAppend);
      for await (const response of serveAppends(api, appends, call)) {
        await writeChunks(call, [enveloped(response)]);
      }
    },
  };
  const read: HotHandler = {
    kind: "unary",
    async serve(request, call) {
      const message = await decodeInTurns(api, call, parse(ReadRequestSchema, request, call.body));
      const query = { ...readQuery(message, limits, "stored"), message };
      const result = await pipeline.run(logService.read, query, call);
      const { channel: exchange } = call;
      if (exchange.copiesChunks && !exchange.isClosed) exchange.whenClosed(() => recycleBatches(result.batches));
      return result.response ?? readResponseParts(result, query.form);
    },
  };
  const tail: HotHandler = {
    kind: "server_streaming",
    async serve(request, call) {
      const { channel: exchange } = call;
      const query = tailQuery(await decodeInTurns(api, call, parse(TailRequestSchema, request)), limits);
      const { form } = query;
      const send = (frame: TailFrame) => {
        const encode = () => envelopedChunks(tailResponseParts(frame, form));
        const isShared = frame.kind === "batches" && frame.shared?.encodings !== undefined;
        return writeChunks(
          call,
          isShared ? encodedOnce(frame.shared, `rpc ${form} ${frame.stream}`, encode) : encode(),
        );
      };
      const onSent = exchange.copiesChunks ? recycleBatches : undefined;
      return pipeline.run(logService.tail, { ...query, send, onSent }, call);
    },
  };
  return new Map<Endpoint, HotHandler>([
    [logService.append, append],
    [logService.appendStream, appendStream],
    [logService.appendMany, appendMany],
    [logService.read, read],
    [logService.tail, tail],
    [streamService.createStream, onMessages(api, streamService.createStream)],
    [streamService.keepAlive, onMessages(api, streamService.keepAlive)],
    [streamService.closeStream, onMessages(api, streamService.closeStream)],
    [streamService.deleteStream, onMessages(api, streamService.deleteStream)],
  ]);
}

/** Serves a unary operation that takes and returns the messages of its RPC. */
function onMessages(api: FrontContext, operation: RpcOperation): HotHandler {
  const { input, output } = operation.method;
  return {
    kind: "unary",
    async serve(request, call) {
      const message = await decodeInTurns(api, call, parse(input, request, call.body));
      const response = await api.pipeline.run(operation, message as never, call);
      assert(isMessage(response, output), "the operation returns its response message");
      return toBinary(output, response);
    },
  };
}

/** Tag of the field `stream` in the requests of Append and AppendStream. */
const streamTag = 0x12;
const unconditional: AppendOptions = Object.freeze({ field: "records" });
const decoder = new TextDecoder();

/** Decodes a serialized AppendRequest. */
export function decodeAppend(request: Uint8Array): Steps<AppendCommand> {
  return decodeCommand(AppendRequestSchema, request, request);
}

/** Most requests have only records and a stream name, and are decoded without protobuf-es. */
function* decodeCommand(
  schema: typeof AppendRequestSchema | typeof AppendStreamRequestSchema,
  request: Uint8Array,
  message?: Uint8Array,
): Steps<AppendCommand> {
  const { records, rest } = yield* splitRecords(request);
  const stream = rest[0] === streamTag && rest[1] === rest.length - 2 ? shortAscii(rest.subarray(2)) : undefined;
  if (stream === undefined) return appendCommand(yield* parse(schema, rest), records, message);
  return {
    stream,
    streamId: undefined,
    payload: records,
    message,
    isRefusedElsewhere: false,
    options: unconditional,
    settings: undefined,
  };
}

/** The text in `bytes`. Undefined if it isn't ASCII, or is too long for a one-byte protobuf length. */
function shortAscii(bytes: Uint8Array): string | undefined {
  if (bytes.length > 127) return undefined;
  for (let at = 0; at < bytes.length; at++) if ((bytes[at] ?? 0) > 127) return undefined;
  return decoder.decode(bytes);
}

/** A generator would retain its last request for as long as the call is idle. */
function commandsOf(
  api: FrontContext,
  call: HttpCall,
  requests: AsyncIterable<Uint8Array>,
): AsyncIterable<() => AppendCommand> {
  const iterator = requests[Symbol.asyncIterator]();
  type Deferred = IteratorResult<() => AppendCommand>;
  const deferred = (result: IteratorResult<Uint8Array>): Deferred | Promise<Deferred> => {
    if (result.done === true) return result;
    const { length } = result.value;
    const steps = decodeCommand(AppendStreamRequestSchema, result.value);
    if (length <= stepBytes) return { done: false, value: () => atOnce(steps) };
    return Promise.resolve(decodeInTurns(api, call, steps, length)).then((command) => ({
      done: false,
      value: () => command,
    }));
  };
  return { [Symbol.asyncIterator]: () => ({ next: () => iterator.next().then(deferred) }) };
}

/**
 * Returns the batches' buffers to the pool. This is safe because each read of a log has its own buffers. The only
 * batches that several calls share come from a feed or from other nodes, and their buffers are not pooled.
 */
function recycleBatches(slices: readonly BatchSlice[]): void {
  for (const { batch } of slices) recycle(batch.payload);
}

function* parse<Schema extends DescMessage>(
  schema: Schema,
  bytes: Uint8Array,
  memory?: HeldBody,
): Steps<MessageShape<Schema>> {
  yield* checkFields(schema, bytes, { memory });
  try {
    return yield* decodeBinary(schema, bytes);
  } catch (error) {
    throw malformedRequest(errorMessageOf(error));
  }
}
