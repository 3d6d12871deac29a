/** The same append, read or live read, as a request to each front. */
import { create, type DescMessage, type MessageInitShape, toBinary, toJsonString } from "@bufbuild/protobuf";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  ReadRequestSchema,
  TailRequestSchema,
} from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { envelope } from "../../protocols/support/raw-call.ts";

export interface FrontRequest {
  readonly name: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  readonly isHttp2?: boolean;
}

type Gzip = (bytes: Uint8Array) => Uint8Array;

/** @param bytes The size of four records together. */
export function appendsTo(stream: string, bytes: number, gzip?: Gzip): FrontRequest[] {
  const value = Buffer.alloc(bytes / 4, "x");
  const message = { stream, records: Array(4).fill({ value }) };
  const lines = Buffer.from(`${value}\n`.repeat(4));
  const plain = {
    headers: { "content-type": "application/octet-stream", ...(gzip && { "content-encoding": "gzip" }) },
    body: gzip?.(lines) ?? lines,
  };
  return [
    { name: "Durable Streams", path: `/v1/stream/${stream}`, ...plain },
    { name: "REST", path: `/v1/streams/${stream}/records?split=lines`, ...plain },
    ...["grpc", "grpc-web", "json"].map((type) => rpc("Append", type, AppendRequestSchema, message, gzip)),
    rpc("AppendStream", "grpc", AppendStreamRequestSchema, message, gzip),
  ];
}

/** They ask for one byte where they can, and get a whole batch. */
export function readsOf(stream: string): FrontRequest[] {
  return [
    { name: "Durable Streams", path: `/v1/stream/${stream}?offset=-1&live=long-poll`, headers: {} },
    { name: "REST", path: `/v1/streams/${stream}/records?max_bytes=1`, headers: {} },
    ...["grpc", "grpc-web", "json"].map((type) => rpc("Read", type, ReadRequestSchema, { stream, maxBytes: 1 })),
  ];
}

export function followsOf(stream: string): FrontRequest[] {
  const start = { at: { case: "offset", value: 0n } } as const;
  const message = { streams: [{ stream, start }], maxBytes: 1 };
  return [
    { name: "Durable Streams events", path: `/v1/stream/${stream}?offset=-1&live=sse`, headers: {} },
    { name: "REST events", path: `/v1/streams/${stream}/records?from=0`, headers: { accept: "text/event-stream" } },
    ...["grpc", "grpc-web"].map((type) => rpc("Tail", type, TailRequestSchema, message)),
  ];
}

function rpc<S extends DescMessage>(
  method: string,
  type: string,
  schema: S,
  init: MessageInitShape<S>,
  gzip?: Gzip,
): FrontRequest {
  const message = create(schema, init);
  const isJson = type === "json";
  const plain = isJson ? Buffer.from(toJsonString(schema, message)) : toBinary(schema, message);
  const bytes = gzip?.(plain) ?? plain;
  return {
    name: `${method} by ${type}`,
    path: `/tailrace.v1.LogService/${method}`,
    headers: {
      "content-type": `application/${type}`,
      ...(gzip && { [isJson ? "content-encoding" : "grpc-encoding"]: "gzip" }),
    },
    body: isJson ? bytes : envelope(bytes, gzip ? 1 : 0),
    isHttp2: type === "grpc",
  };
}
