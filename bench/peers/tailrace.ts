import { create, toBinary } from "@bufbuild/protobuf";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  Form,
  ReadRequestSchema,
  TailRequestSchema,
} from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { startCluster } from "../../test/support/cluster.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { grpcStreams } from "../cluster/grpc-method.ts";
import { oneNode } from "../cluster/setups.ts";
import { batchOf } from "../cluster.ts";
import { grpcCalls, restCalls } from "./calls.ts";
import { type BulkSystem, type Call, largeBytes, smallValue } from "./system.ts";

/** The stream of small appends. */
export const smallStream = "small";
const recordsPerBatch = 1_000;
const batchesPerLongRead = 10;
/** Number of bytes that each call of longReads() returns. */
export const longReadBytes = batchesPerLongRead * largeBytes;

/** tailrace appends 100 KB as a batch of 1,000 records. */
export interface Tailrace extends BulkSystem {
  /** Successive calls append to these streams in rotation. */
  appendsTo(streams: readonly string[]): Promise<Call>;
  restAppends(): Promise<Call>;
  /** Like largeReads(), but with the server's usual responses of 1 MB. */
  longReads(count: number): Promise<Call>;
  /** Each call follows the stream from its start until it has received `count` batches. */
  tails(count: number): Promise<Call>;
}

export async function startTailrace(folder: string): Promise<Tailrace> {
  return tailraceAt((await startCluster({ ...oneNode, folder })).node(0));
}

/** A node as one of the compared systems. */
export function tailraceAt(node: ClusterNode): Tailrace {
  const appendsTo = (streams: readonly string[]) =>
    grpcCalls(node.url, "/tailrace.v1.LogService/Append", streams.map(appendRequest));
  const reads = (count: number, { batches, maxBytes }: { batches: number; maxBytes: number }) =>
    grpcCalls(
      node.url,
      "/tailrace.v1.LogService/Read",
      Array.from({ length: Math.floor(count / batches) }, (_, i) => readRequest(i * batches, maxBytes)),
    );
  return {
    name: "tailrace",
    process: node,
    ready: () => node.ready(),
    appendsTo,
    smallAppends: () => appendsTo([smallStream]),
    restAppends: () => restCalls(node.url, smallStream, smallValue),
    largeAppends: async () => {
      const call = grpcStreams(node.url, "/tailrace.v1.LogService/AppendStream").open();
      const request = { stream: "large", batch: batchOf(recordsPerBatch) };
      const message = toBinary(AppendStreamRequestSchema, create(AppendStreamRequestSchema, request));
      return async () => {
        await call.send(message);
        return 0;
      };
    },
    // At least one batch is returned.
    largeReads: (count) => reads(count, { batches: 1, maxBytes: 1 }),
    longReads: (count) => reads(count, { batches: batchesPerLongRead, maxBytes: 0 }),
    tails: (count) => grpcCalls(node.url, "/tailrace.v1.LogService/Tail", [tailRequest(count)]),
  };
}

function appendRequest(stream: string): Uint8Array {
  return toBinary(AppendRequestSchema, create(AppendRequestSchema, { stream, records: [{ value: smallValue }] }));
}

function readRequest(batch: number, maxBytes: number): Uint8Array {
  const request = create(ReadRequestSchema, {
    stream: "large",
    start: { at: { case: "offset", value: BigInt(batch * recordsPerBatch) } },
    maxBytes,
    form: Form.PAYLOAD,
  });
  return toBinary(ReadRequestSchema, request);
}

function tailRequest(batches: number): Uint8Array {
  const start = { at: { case: "offset", value: 0n } } as const;
  const streams = [{ stream: "large", start, endOffset: BigInt(batches * recordsPerBatch) }];
  return toBinary(TailRequestSchema, create(TailRequestSchema, { streams, form: Form.PAYLOAD }));
}
