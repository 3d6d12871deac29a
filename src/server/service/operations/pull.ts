/**
 * The four calls of a worker, for the pattern of a subscription with `pull`. The leader of `_consumers` serves them. The
 * pipeline has checked the caller's `read` on the pattern, on the node that was called and on that leader.
 * @module
 */
import { create, type DescMessage, type MessageInitShape, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { errorTextOf } from "../../../base/error-text.ts";
import { receivedRecord } from "../../../consumer/group-reads.ts";
import type { LeasedRecords } from "../../../consumer/groups.ts";
import * as leases from "../../../consumer/leases.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import { checkStreamPattern, isPrefixPattern } from "../../../model/stream-pattern.ts";
import type { Dispatcher } from "../../../push/dispatcher.ts";
import type { Pull } from "../../../push/pulls.ts";
import type { UnaryMethod } from "../../../routing/peers.ts";
import { forwardedUnchanged, type ServedStream } from "../../../routing/served-stream.ts";
import { fromCloseReason } from "../../../wire/close-reason.ts";
import type { StoredConsumerGroup } from "../../../wire/consumer-group.ts";
import {
  type AcknowledgeRecordsRequest,
  type AcknowledgeRecordsResponse,
  ConsumerService,
  type ExtendLeaseRequest,
  type ExtendLeaseResponse,
  type ReceiveRecordsRequest,
  type ReceiveRecordsResponse,
  type ReleaseRecordsRequest,
  type ReleaseRecordsResponse,
} from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, stopping } from "../context.ts";
import { checkSubscriptionName, findSendersLog } from "../subscription-run.ts";
import { atConsumersLeaderAsNode, type ConsumerRequest, servedBy } from "./consumer-requests.ts";
import { countEncoded } from "./encoding-memory.ts";
import { leasedOf } from "./groups.ts";
import { queryOf } from "./receive.ts";

const { method } = ConsumerService;
/** A call may be forwarded, so its wait and its grace period together stay below `forward_max_ms`. */
const waitMaxMs = 5_000;
const graceMaxMs = 2_500;
const beforeAnyLease: readonly TailraceError["reason"][] = ["subscription_not_found", "invalid_field", "limit"];
const verb = "access the subscriptions in stream";

/** `stream` is the subscription's pattern, and `group` its name. */
interface PullNamed {
  readonly stream: string;
  readonly group: string;
}

/** For the calls that accept a pattern. */
export function checkStreamOrPattern(name: string, field: string): void {
  (isPrefixPattern(name) ? checkStreamPattern : checkStreamName)(name, field);
}

/** For the calls on a group that don't. */
export function checkNoPattern(name: string, field: string): void {
  if (isPrefixPattern(name)) {
    const hint = 'Use PushService, or "tailrace subscriptions set", "show" and "rm"';
    throw invalidField(field, "a group has one stream, and the workers of a pattern share a subscription", hint);
  }
  checkStreamName(name, field);
}

export async function pullRecords(
  api: ApiContext,
  request: ReceiveRecordsRequest,
  call: Call,
): Promise<ReceiveRecordsResponse> {
  const { clock, limits } = api;
  const { stream, group } = request;
  if (request.streamId !== undefined) throw invalidField("stream_id", "a pattern has no id", "Leave it out");
  const { maxRecords, maxBytes, leaseMs, ...query } = queryOf(api, request);
  const endMs = Math.min(query.endMs, clock.monotonicMs() + Math.min(waitMaxMs, limits.forwardMaxMs / 2));
  const leftMs = () => Math.max(Math.floor(endMs - clock.monotonicMs()), 0);
  const graceMs = Math.min(graceMaxMs, limits.forwardMaxMs / 4);
  // Every call gets an id, so that this node can undo it.
  const receiveId = request.receiveId || Buffer.from(api.random.bytes(8)).readBigUInt64LE() | 1n;
  const log = await findLog(api, request, call);
  // A retry after a change of leader waits only for the rest of the time.
  const here = () =>
    receive(api, request, call, receiveId, () => ({ maxRecords, maxBytes, leaseMs, graceMs, waitMs: leftMs() }));
  const message = () => toBinary(method.receiveRecords.input, { ...request, receiveId, waitMs: leftMs() });
  const there = { ...forwardedUnchanged(method.receiveRecords, request), message };
  const stopDrain = api.drain.onDrain(() => call.end(stopping()));
  try {
    const response = await call.race(log.atLeader({ verb, here, there, repeats: true, isRead: true, isChange: true }));
    call.authorize();
    // Replayed dead letters lie outside the pattern.
    if (response.stream !== "") api.permissions.require(call, "read", response.stream);
    const bytes = response.records.reduce((sum, { record }) => sum + (record?.value.length ?? 0), 0);
    api.metrics.read(call, response.records.length, bytes);
    countEncoded(api, bytes);
    return response;
  } catch (error) {
    const hasNoLease = error instanceof TailraceError && beforeAnyLease.includes(error.reason);
    // A forwarding node may retry with the same id, and that lease must stay.
    if (!hasNoLease && call.routing !== "forwarded") {
      const release = create(method.releaseRecords.input, { stream, group, receiveId });
      atConsumersLeaderAsNode(api, undoing(api, release)).catch(() => {});
    }
    throw error;
  } finally {
    stopDrain();
  }
}

/** Runs on the leader. */
async function receive(
  api: ApiContext,
  request: PullNamed,
  call: Call,
  receiveId: bigint,
  limitsOf: () => Omit<Pull, "key" | "deadLetterStream">,
): Promise<ReceiveRecordsResponse> {
  for (;;) {
    const dispatcher = await findDispatcher(api, request);
    if (call.ended !== undefined) throw call.ended;
    const { id, deadLetterStream: dead, timeoutMs, ordersStream } = dispatcher.subscription;
    const limits = limitsOf();
    const leaseMs = limits.leaseMs || timeoutMs;
    const deadLetterStream = dead !== "" && api.permissions.allows(call, "read", dead) ? dead : undefined;
    const key = keyOf(dispatcher, receiveId);
    const waiting = dispatcher.receive({ ...limits, leaseMs, key, deadLetterStream });
    const pulled = await call.race(waiting.pulled).catch((error: unknown) => {
      waiting.cancel();
      throw error;
    });
    if (pulled === "stopped") continue;
    const groupId = fromPosition(id);
    if (pulled === "nothing") return create(method.receiveRecords.output, { groupId });
    const { stream, delivery } = pulled;
    return create(method.receiveRecords.output, {
      records: delivery.records.map(({ offset, deliveries, stored }) => receivedRecord(offset, deliveries, stored)),
      stream: stream.stream,
      streamId: fromPosition(stream.streamId),
      leaseId: fromPosition(delivery.leaseId),
      leaseMs,
      groupId,
      alone: delivery.isAlone,
      ordered: ordersStream,
      closeReason: fromCloseReason(delivery.close?.reason),
    });
  }
}

export function acknowledgePulled(
  api: ApiContext,
  request: AcknowledgeRecordsRequest,
  call: Call,
): Promise<AcknowledgeRecordsResponse> {
  return changeLease(
    api,
    method.acknowledgeRecords,
    request,
    call,
    async ({ courier }, { leaseId, offsets }, apply) => {
      let count = 0;
      const lostOffsets = await apply((group) => {
        const update = leases.acknowledgeRecords(group, leaseId, offsets);
        count = group.open.length - update.group.open.length;
        return update;
      });
      if (count > 0) courier.noteSuccess(count);
      return { lostOffsets };
    },
  );
}

export async function releasePulled(
  api: ApiContext,
  request: ReleaseRecordsRequest,
  call: Call,
): Promise<ReleaseRecordsResponse> {
  if (request.receiveId !== 0n)
    return await servedBy(api, await findLog(api, request, call), call, undoing(api, request));
  const { undelivered, delayMs, dead: isDead, error } = request;
  return await changeLease(api, method.releaseRecords, request, call, async (dispatcher, leased, apply) => {
    const { leaseId, offsets } = leased;
    const lostOffsets = await apply((group) =>
      undelivered
        ? leases.undoDelivery(group, leaseId, offsets)
        : leases.releaseRecords(group, leaseId, offsets, { dueMs: group.written.ms + delayMs, isDead, error }),
    );
    const worker = dispatcher.workers.get(leased.name.streamId);
    if (!undelivered && worker !== undefined && lostOffsets.length < offsets.length)
      dispatcher.courier.noteFailure(worker, offsets[0], errorTextOf(error) || "a worker has released the record");
    return { lostOffsets };
  });
}

export function extendPulled(api: ApiContext, request: ExtendLeaseRequest, call: Call): Promise<ExtendLeaseResponse> {
  return changeLease(api, method.extendLease, request, call, async ({ subscription }, { leaseId, offsets }, apply) => {
    const leaseMs = request.leaseMs || subscription.timeoutMs;
    const lostOffsets = await apply((group) =>
      leases.postponeRecords(group, leaseId, offsets, group.written.ms + leaseMs),
    );
    return { lostOffsets, leaseMs };
  });
}

function undoing(api: ApiContext, request: ReleaseRecordsRequest): ConsumerRequest<ReleaseRecordsResponse> {
  const here = async () => {
    const dispatcher = await findDispatcher(api, request);
    await dispatcher.undoReceive(keyOf(dispatcher, request.receiveId));
    return create(method.releaseRecords.output);
  };
  return { here, there: forwardedUnchanged(method.releaseRecords, request), isChange: true };
}

/** Stores a change of the lease's group, and resolves with the offsets that the lease no longer holds. */
type Apply = (change: (group: StoredConsumerGroup) => leases.LeaseUpdate) => Promise<bigint[]>;

async function changeLease<I extends DescMessage, O extends DescMessage>(
  api: ApiContext,
  rpc: UnaryMethod<I, O>,
  request: MessageShape<I> & Parameters<typeof leasedOf>[0],
  call: Call,
  serve: (dispatcher: Dispatcher, leased: LeasedRecords, apply: Apply) => Promise<MessageInitShape<O>>,
): Promise<MessageShape<O>> {
  if (request.streamId === undefined) {
    const hint = "Send the stream_id that ReceiveRecords has returned";
    throw invalidField("stream_id", "it is missing, and a pattern has many streams", hint);
  }
  const streamId = toPosition(request.streamId, "stream_id");
  const leased = { ...leasedOf(request), name: { streamId, name: request.group } };
  const here = async () => {
    const dispatcher = await findDispatcher(api, request, streamId);
    const worker = dispatcher.workers.get(streamId);
    const isHidden = worker?.isReplay && !api.permissions.allows(call, "read", worker.name.stream);
    const apply: Apply = async (change) => {
      const lost = isHidden ? undefined : await dispatcher.changeLease(streamId, change);
      return (lost ?? leased.offsets).map(fromPosition);
    };
    return create(rpc.output, await serve(dispatcher, leased, apply));
  };
  const there = forwardedUnchanged(rpc, request);
  return await servedBy(api, await findLog(api, request, call), call, { here, there, isChange: true });
}

async function findLog(api: ApiContext, request: PullNamed, call: Call): Promise<ServedStream> {
  checkSubscriptionName(request.group, "group");
  return (await findSendersLog(api, call, "pull")) ?? Promise.reject(notFound(request));
}

/**
 * Leases and their changes are commits, which a deposed leader can't make. So only a negative answer needs a sender that
 * is confirmed to be current.
 * @param streamId A stream that the subscription is expected to have.
 */
async function findDispatcher(api: ApiContext, request: PullNamed, streamId?: number): Promise<Dispatcher> {
  const { stream, group } = request;
  const matches = ({ subscription }: Dispatcher) => subscription.pull && subscription.streams === stream;
  const known = (await api.push.sender({ confirms: false })).dispatcher(group);
  if (known !== undefined && matches(known) && (streamId === undefined || known.workers.has(streamId))) return known;
  const dispatcher = (await api.push.sender()).dispatcher(group);
  if (dispatcher === undefined) throw notFound(request);
  if (matches(dispatcher)) return dispatcher;
  // The caller may have no right to learn the other pattern.
  const fact = dispatcher.subscription.streams === stream ? "sends to a URL" : `has other streams than "${stream}"`;
  throw invalidField("group", `subscription "${group}" ${fact}`, "Choose another name: all callers share the names");
}

function keyOf({ subscription }: Dispatcher, receiveId: bigint): string {
  return `${subscription.id}/${receiveId}`;
}

function notFound({ stream, group }: PullNamed): TailraceError {
  return new TailraceError("subscription_not_found", {
    what: `Cannot work on "${stream}"`,
    why: `there is no subscription "${group}" for workers`,
    todo: `Create it with: tailrace subscriptions set ${group} '${stream}' --pull`,
  });
}
