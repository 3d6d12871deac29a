/**
 * The operations of LogService. Records stay serialized from the socket to the log, so most of them take validated
 * commands instead of protobuf messages: see `requests.ts`.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import type { AppendResult } from "../../../stream/types.ts";
import type { FenceRequest, FenceResponse } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { FenceResponseSchema, LogService } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import type { Endpoint } from "../call/endpoint.ts";
import { operation } from "../operation.ts";
import { append } from "./append.ts";
import { appendMany } from "./append-many.ts";
import { appendStream } from "./append-stream.ts";
import type { ReadOutput } from "./read.ts";
import { read } from "./read.ts";
import type { AppendCommand, ReadQuery } from "./requests.ts";
import { fenceToken } from "./requests.ts";
import { tail } from "./tail.ts";
import type { TailCommand } from "./tail-frames.ts";

const { method } = LogService;

/** An append that creates its stream needs `create` too, and some options need `append`: see `stream-for-append.ts`. */
const appending = { of: "request", operation: "contribute", field: "stream" } as const;

export const logService = {
  append: { ...operation(method.append, { needs: appending, run: append }), isAppend: true },
  appendStream: {
    ...operation<AsyncIterable<() => AppendCommand>, AsyncIterable<AppendResult>>(method.appendStream, {
      needs: appending,
      run: appendStream,
    }),
    isAppend: true,
  },
  appendMany: {
    ...operation(method.appendMany, { needs: { of: "parts", operation: "contribute" }, run: appendMany }),
    isAppend: true,
  },
  read: operation<ReadQuery, ReadOutput>(method.read, {
    needs: { of: "request", operation: "view", field: "stream", waits: ({ waitMs }) => waitMs > 0 },
    run: read,
  }),
  tail: operation<TailCommand, void>(method.tail, {
    needs: { of: "request", operation: "view", field: "streams.stream" },
    run: tail,
  }),
  fence: operation<FenceRequest, FenceResponse>(method.fence, {
    needs: { of: "request", operation: "append", field: "stream", verb: "fence" },
    at: "leader",
    verb: "fence stream",
    // A retry could replace a fence that another writer set in between.
    repeats: false,
    replaces: "fence",
    check: ({ token }) => fenceToken(token, "token"),
    async run(stream, { token }) {
      const nextOffset = await stream.fence(token);
      return create(FenceResponseSchema, { streamId: fromPosition(stream.id), nextOffset: fromPosition(nextOffset) });
    },
  }),
} satisfies Record<keyof typeof method, Endpoint>;
