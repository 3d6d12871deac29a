/**
 * Decodes and encodes the hot path of Append, AppendStream, Read and Tail. They work on serialized messages: records are never
 * decoded or encoded. The calls that each short-lived stream makes take this path too.
 * @module
 */

import { type DescMessage, fromBinary, isMessage, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { assert } from "../../../base/assert.ts";
import { recycle } from "../../../base/buffer-pool.ts";
import { errorMessageOf } from "../../../base/thrown.ts";
import type { HeldBody } from "../../../protocol/body-memory.ts";
import { envelopedChunks, type Serialized } from "../../../protocol/framing.ts";
import { checkFields } from "../../../protocol/request-fields.ts";
import type { AppendOptions, BatchSlice } from "../../../stream/types.ts";
import { encodeAppendStreamResponse } from "../../../wire/append-response.ts";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  ReadRequestSchema,
  TailRequestSchema,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { malformedRequest, splitRecords } from "../../../wire/split-records.ts";
import type { Endpoint } from "../../service/call/endpoint.ts";
import type { RpcOperation } from "../../service/operation.ts";
import { logService } from "../../service/operations/log-service.ts";
import { type AppendCommand, appendCommand, readQuery, tailQuery } from "../../service/operations/requests.ts";
import { appendResponseBytes, readResponseParts, tailResponseParts } from "../../service/operations/responses.ts";
import { streamService } from "../../service/operations/streams.ts";
import type { TailFrame } from "../../service/operations/tail.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { sharedChunks, writeChunks } from "../frame-writing.ts";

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
    serve: (request, call) => pipeline.run(logService.append, decodeAppend(request), call),
  };
  const appendStream: HotHandler = {
    kind: "bidi_streaming",
    async *serve(requests, call) {
      for await (const receipt of await pipeline.run(logService.appendStream, commandsOf(requests), call)) {
        yield encodeAppendStreamResponse(appendResponseBytes(receipt));
      }
    },
  };
  const read: HotHandler = {
    kind: "unary",
    async serve(request, call) {
      const message = parse(ReadRequestSchema, request, call.body);
      const query = { ...readQuery(message, limits, "stored"), message };
      const result = await pipeline.run(logService.read, query, call);
      const { channel: exchange } = call;
      if (exchange.copiesChunks && !exchange.isClosed) exchange.whenClosed(() => recycleBatches(result.batches));
      return result.response ?? readResponseParts(result, query.form);
    },
  };
  const tail: HotHandler = {
    kind: "server_streaming",
    serve(request, call) {
      const { channel: exchange } = call;
      const query = tailQuery(parse(TailRequestSchema, request), limits);
      const { form } = query;
      const send = (frame: TailFrame) => {
        const encode = () => envelopedChunks(tailResponseParts(frame, form));
        const isShared = frame.kind === "batches" && frame.shared?.encodings !== undefined;
        return writeChunks(exchange, isShared ? sharedChunks(frame, `rpc ${form} ${frame.stream}`, encode) : encode());
      };
      const onSent = exchange.copiesChunks ? recycleBatches : undefined;
      return pipeline.run(logService.tail, { ...query, send, onSent }, call);
    },
  };
  return new Map<Endpoint, HotHandler>([
    [logService.append, append],
    [logService.appendStream, appendStream],
    [logService.read, read],
    [logService.tail, tail],
    [streamService.createStream, onMessages(api, streamService.createStream)],
    [streamService.keepAlive, onMessages(api, streamService.keepAlive)],
    [streamService.closeStream, onMessages(api, streamService.closeStream)],
  ]);
}

/** Serves a unary operation that takes and returns the messages of its RPC. */
function onMessages(api: FrontContext, operation: RpcOperation): HotHandler {
  const { input, output } = operation.method;
  return {
    kind: "unary",
    async serve(request, call) {
      const response = await api.pipeline.run(operation, parse(input, request, call.body) as never, call);
      assert(isMessage(response, output), "the operation returns its response message");
      return toBinary(output, response);
    },
  };
}

/** Tag of the field `stream` in an AppendRequest. */
const streamTag = 0x12;
const unconditional: AppendOptions = Object.freeze({ field: "records" });
const decoder = new TextDecoder();

/**
 * Decodes a serialized AppendRequest. Most requests have only records and a stream name, and are decoded without
 * protobuf-es.
 */
export function decodeAppend(request: Uint8Array): AppendCommand {
  const { records, rest } = splitRecords(request);
  const stream = rest[0] === streamTag && rest[1] === rest.length - 2 ? shortAscii(rest.subarray(2)) : undefined;
  if (stream === undefined) return appendCommand(parse(AppendRequestSchema, rest), records, request);
  return {
    stream,
    streamId: undefined,
    payload: records,
    message: request,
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
function commandsOf(requests: AsyncIterable<Uint8Array>): AsyncIterable<() => AppendCommand> {
  const iterator = requests[Symbol.asyncIterator]();
  const deferred = (result: IteratorResult<Uint8Array>): IteratorResult<() => AppendCommand> => {
    if (result.done === true) return result;
    const value = () => {
      const { records, rest } = splitRecords(result.value);
      return appendCommand(parse(AppendStreamRequestSchema, rest), records);
    };
    return { done: false, value };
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

function parse<Schema extends DescMessage>(schema: Schema, bytes: Uint8Array, memory?: HeldBody): MessageShape<Schema> {
  checkFields(schema, bytes, { memory });
  try {
    return fromBinary(schema, bytes);
  } catch (error) {
    throw malformedRequest(errorMessageOf(error));
  }
}
