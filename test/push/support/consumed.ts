/**
 * A stream with a consumer of each kind, for tests that shorten it.
 * @module
 */
import assert from "node:assert/strict";
import { connect } from "../../../src/client/index.ts";
import type { PushReceiver } from "../../support/push-receiver.ts";
import { until } from "../../support/until.ts";

export const stream = "orders";
const name = "billing";

/** Appends each value in a batch, and lets all consumers finish them. */
export async function consume(url: string, receiver: PushReceiver, values: readonly string[]): Promise<void> {
  await using client = connect(url);
  const { push, log, consumers } = client.services;
  await push.setSubscription({ name, streams: stream, url: receiver.url, secret: receiver.secret });
  for (const value of values) await log.append({ stream, records: [{ value: Buffer.from(value) }] });
  await consumers.setCursor({ stream, cursor: name, offset: BigInt(values.length) });
  const { leaseId, streamId, records } = await consumers.receiveRecords({ stream, group: name, maxRecords: 100 });
  await consumers.acknowledgeRecords({
    stream,
    streamId,
    group: name,
    leaseId,
    offsets: records.map(({ offset }) => offset),
  });
  await receiver.records(values.length);
  await until(async () => (await push.getSubscription({ name })).subscription?.lag === 0n);
  receiver.requests.length = 0;
}

/** Appends more records than were lost, and checks that each consumer gets exactly those. */
export async function assertNoneSkipped(url: string, receiver: PushReceiver, expectedOffset: bigint): Promise<void> {
  await using client = connect(url);
  const { push, log, consumers } = client.services;
  const offsets = Array.from({ length: 5 }, (_, at) => expectedOffset + BigInt(at));
  await log.append({ stream, expectedOffset, records: offsets.map(() => ({})) });
  await push.resumeSubscription({ name });
  await receiver.records(1);
  await until(async () => (await push.getSubscription({ name })).subscription?.lag === 0n);
  const { records } = await consumers.receiveRecords({ stream, group: name, maxRecords: 100 });
  const found = {
    subscription: (await receiver.records(1)).map(({ offset }) => BigInt(offset)).sort(),
    group: records.map(({ offset }) => offset),
    cursor: (await consumers.getCursor({ stream, cursor: name })).cursor?.offset,
  };
  assert.deepEqual(found, { subscription: offsets, group: offsets, cursor: expectedOffset });
}
