/**
 * The fast ("hot") handlers of Append, AppendStream, Read and Tail. They work on serialized messages: records are never
 * decoded or encoded.
 * @module
 */

import { type DescMessage, fromBinary, type MessageShape } from "@bufbuild/protobuf";
import { recycle } from "../../../base/buffer-pool.ts";
import { errorMessageOf } from "../../../base/thrown.ts";
import type { AppendOptions, BatchSlice } from "../../../stream/types.ts";
import { encodeAppendStreamResponse } from "../../../wire/append-response.ts";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  ReadRequestSchema,
  TailRequestSchema,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { malformedRequest, splitRecords } from "../../../wire/split-records.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { append } from "../../service/operations/append.ts";
import { appendStream } from "../../service/operations/append-stream.ts";
import { read } from "../../service/operations/read.ts";
import { type AppendCommand, appendCommand, type ResponseForm, readQuery, tailQuery } from "../../service/operations/requests.ts";
import { appendResponseBytes, readResponseParts, tailResponseParts } from "../../service/operations/responses.ts";
import { tail } from "../../service/operations/tail.ts";

/** A serialized message, whole or in parts. Messages with stored batches stay in parts, to avoid a copy. */
export type HotResponse = Uint8Array | readonly Uint8Array[];

/** Serves a unary call on serialized messages. Fails with a ConnectError. */
export type HotHandler = (request: Uint8Array, call: Call) => Promise<HotResponse>;

/** Yields the serialized responses to one request, or to a stream of requests. Fails with a ConnectError. */
export type HotStreamHandler =
  | { readonly takes: "one"; responses(request: Uint8Array, call: Call): AsyncIterable<HotResponse> }
  | { readonly takes: "many"; responses(requests: AsyncIterable<Uint8Array>, call: Call): AsyncIterable<HotResponse> };

export function hotAppend(api: ApiContext): HotHandler {
  return (request, call) => append(api, () => decodeAppend(request), call);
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
  return { stream, payload: records, message: request, isRefusedElsewhere: false, options: unconditional };
}

/** The text in `bytes`. Undefined if it isn't ASCII, or is too long for a one-byte protobuf length. */
function shortAscii(bytes: Uint8Array): string | undefined {
  if (bytes.length > 127) return undefined;
  for (let at = 0; at < bytes.length; at++) if ((bytes[at] ?? 0) > 127) return undefined;
  return decoder.decode(bytes);
}

export function hotAppendStream(api: ApiContext): HotStreamHandler {
  return {
    takes: "many",
    async *responses(requests, call) {
      for await (const answer of appendStream(api, commandsOf(requests), call)) {
        yield encodeAppendStreamResponse(appendResponseBytes(answer));
      }
    },
  };
}

async function* commandsOf(requests: AsyncIterable<Uint8Array>): AsyncGenerator<() => AppendCommand> {
  for await (const request of requests) {
    yield () => {
      const { records, rest } = splitRecords(request);
      return appendCommand(parse(AppendStreamRequestSchema, rest), records);
    };
  }
}

export function hotRead(api: ApiContext): HotHandler {
  return async (request, call) => {
    let form: ResponseForm = "records";
    const query = () => {
      const message = parse(ReadRequestSchema, request);
      const checked = readQuery(message, api.limits);
      form = checked.form;
      return { ...checked, message };
    };
    const answer = await read(api, query, call, "stored");
    const { exchange } = call;
    if (exchange.copiesChunks && !exchange.isClosed) exchange.whenClosed(() => recycleBatches(answer.batches));
    return answer.response ?? readResponseParts(answer, form);
  };
}

export function hotTail(api: ApiContext): HotStreamHandler {
  return {
    takes: "one",
    async *responses(request, call) {
      let form: ResponseForm = "records";
      const query = () => {
        const checked = tailQuery(parse(TailRequestSchema, request), api.limits);
        form = checked.form;
        return checked;
      };
      const onSent = call.exchange.copiesChunks ? recycleBatches : undefined;
      for await (const frame of tail(api, query, call, onSent)) yield tailResponseParts(frame, form);
    },
  };
}

/**
 * Returns the batches' buffers to the pool. This is safe because each read of a log has its own buffers. The only
 * batches that several calls share come from other nodes, and their buffers are not pooled.
 */
function recycleBatches(slices: readonly BatchSlice[]): void {
  for (const { batch } of slices) recycle(batch.payload);
}

function parse<Schema extends DescMessage>(schema: Schema, bytes: Uint8Array): MessageShape<Schema> {
  try {
    return fromBinary(schema, bytes);
  } catch (error) {
    throw malformedRequest(errorMessageOf(error));
  }
}
