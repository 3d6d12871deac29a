/**
 * Appends of one record that cost the client little CPU.
 * @module
 */
import { create, toBinary } from "@bufbuild/protobuf";
import { present } from "../../src/base/assert.ts";
import { withClient } from "../../src/cli/common/connection.ts";
import { AppendRequestSchema } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { framed } from "../cluster/grpc-method.ts";
import { type Http2Load, http2Load } from "../peers/http2-load.ts";

export interface Append {
  readonly stream: string;
  /** The idle lifetime, if this append creates the stream. 0: none. */
  readonly ttlS: number;
  /** The offset that the record must get. Default: 0. */
  readonly offset?: number;
  readonly close?: boolean;
}

export interface Appends {
  /** Sends the append to the next node in turn. @throws {Error} if it fails. */
  send(append: Append): Promise<void>;
}

const records = [{ value: new Uint8Array(100).fill(7) }];
const headers = { ":path": "/tailrace.v1.LogService/Append", "content-type": "application/grpc+proto", te: "trailers" };

/** Keeps a connection to each node open while `work` runs. */
export async function withAppends<T>(
  nodes: readonly ClusterNode[],
  work: (appends: Appends) => Promise<T>,
): Promise<T> {
  const connections = await Promise.all(nodes.map(async ({ url }) => ({ url, load: await connectForAppends(url) })));
  let sent = 0;
  const send = async ({ stream, ttlS, offset = 0, close = false }: Append) => {
    const { url, load } = present(connections[sent++ % connections.length], "there is a node");
    const settings = ttlS === 0 ? {} : { settings: { idleTtlS: BigInt(ttlS) } };
    // Without the expected offset, an append to a stream that has expired would create it again unnoticed.
    const expectedOffset = BigInt(offset);
    const request = create(AppendRequestSchema, { stream, records, expectedOffset, close, ...settings });
    try {
      await load.call(framed(toBinary(AppendRequestSchema, request)));
    } catch {
      // The load generator can't decode errors, so ask again with a client that can.
      const outcome = await withClient(url, (client) => client.log.append(request)).then(() => "success", String);
      throw new Error(`The append to "${stream}" at offset ${offset} failed. Outcome of a second attempt: ${outcome}`);
    }
  };
  try {
    return await work({ send });
  } finally {
    for (const { load } of connections) load.close();
  }
}

/** A connection whose calls take framed AppendRequests. */
export function connectForAppends(url: string): Promise<Http2Load> {
  return http2Load(url, headers);
}
