/**
 * The calls of a worker on a pattern, by plain RPC and without retries.
 * @module
 */
import assert from "node:assert/strict";
import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf";
import { type CallOptions, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import {
  ConsumerService,
  type ReceiveRecordsRequestSchema,
  type ReceiveRecordsResponse,
  type ReleaseRecordsRequestSchema,
} from "../../src/wire/gen/tailrace/v1/consumer_pb.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { PushService, type SetSubscriptionRequestSchema } from "../../src/wire/gen/tailrace/v1/push_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { until } from "./until.ts";

type Fields<Schema extends DescMessage> = Omit<MessageInitShape<Schema>, "$typeName">;
type Receive = Fields<typeof ReceiveRecordsRequestSchema>;
export type Lease = ReceiveRecordsResponse;
export type PullCalls = ReturnType<typeof pullCalls>;

/** The subscription `name` has the pattern `NAME/*`. */
export function pullCalls(baseUrl: string, name: string) {
  const transport = createConnectTransport({ baseUrl });
  const consumers = createClient(ConsumerService, transport);
  const push = createClient(PushService, transport);
  const log = createClient(LogService, transport);
  const named = { stream: `${name}/*`, group: name };
  const leased = ({ streamId, leaseId, records }: Lease, offsets?: readonly number[]) => ({
    ...named,
    streamId,
    leaseId,
    offsets: offsets?.map(BigInt) ?? records.map(({ offset }) => offset),
  });
  const receive = (fields: Receive = {}, options?: CallOptions) =>
    consumers.receiveRecords({ ...named, ...fields }, options);
  const status = async () => (await push.getSubscription({ name })).subscription ?? assert.fail("it has no status");
  return {
    consumers,
    push,
    streams: createClient(StreamService, transport),
    named,
    receive,
    status,
    set: (fields: Fields<typeof SetSubscriptionRequestSchema> = {}) =>
      push.setSubscription({ name, streams: named.stream, pull: true, from: { seconds: 0n }, ...fields }),
    /** Appends to `NAME/SUFFIX`. A value such as `a:1` has the key `a`. */
    append(suffix: string, ...values: string[]) {
      const keyOf = (value: string) => (value.includes(":") ? { key: Buffer.from(value.split(":")[0] ?? "") } : {});
      const records = values.map((value) => ({ value: Buffer.from(value), ...keyOf(value) }));
      return log.append({ stream: `${name}/${suffix}`, records });
    },
    log,
    /** Calls until it gets records. */
    async next(fields: Receive = {}): Promise<Lease> {
      let lease: Lease | undefined;
      await until(async () => {
        lease = await receive({ waitMs: 5_000, ...fields });
        return lease.records.length > 0;
      });
      return lease ?? assert.fail();
    },
    untilWaiting: (count: number) => until(async () => (await status()).waitingCalls === count),
    acknowledge: async (lease: Lease, offsets?: readonly number[]) =>
      (await consumers.acknowledgeRecords(leased(lease, offsets))).lostOffsets,
    release: async (
      lease: Lease,
      fields: Fields<typeof ReleaseRecordsRequestSchema> = {},
      offsets?: readonly number[],
    ) => (await consumers.releaseRecords({ ...leased(lease, offsets), ...fields })).lostOffsets,
    extend: (lease: Lease, leaseMs = 0) => consumers.extendLease({ ...leased(lease), leaseMs }),
  };
}

/** Each record's value, followed by its delivery count if that is above 1. */
export function valuesOf({ records }: Lease): string[] {
  return records.map(({ record, deliveries }) => {
    const value = Buffer.from(record?.value ?? []).toString();
    return deliveries === 1 ? value : `${value} ${deliveries}`;
  });
}
