/**
 * The handlers of ConsumerService for groups, except ReceiveRecords (`receive.ts`).
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { invalidField } from "../../base/errors.ts";
import { checkStreamName, isSystemName } from "../../base/stream-name.ts";
import { type ConsumerName, checkConsumerName } from "../../stream/consumer-log.ts";
import { consumersName } from "../../stream/consumer-settings.ts";
import type { Group, GroupName } from "../../stream/groups.ts";
import { groupOpenMax } from "../../stream/leases.ts";
import { systemStream } from "../../stream/stream-errors.ts";
import type { LeaseRecordsResponse } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import {
  type AcknowledgeRecordsRequest,
  AcknowledgeRecordsRequestSchema,
  type AcknowledgeRecordsResponse,
  AcknowledgeRecordsResponseSchema,
  ConsumerService,
  type DeleteGroupRequest,
  type DeleteGroupResponse,
  DeleteGroupResponseSchema,
  type ExtendLeaseRequest,
  type ExtendLeaseResponse,
  ExtendLeaseResponseSchema,
  type GetGroupRequest,
  GetGroupRequestSchema,
  type GetGroupResponse,
  GetGroupResponseSchema,
  type Group as GroupMessage,
  GroupSchema,
  type ListGroupsRequest,
  type ListGroupsResponse,
  ListGroupsResponseSchema,
  type ReleaseRecordsRequest,
  ReleaseRecordsRequestSchema,
  type ReleaseRecordsResponse,
  ReleaseRecordsResponseSchema,
  type SetGroupRequest,
  type SetGroupResponse,
  SetGroupResponseSchema,
} from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import type { Call } from "../api/call.ts";
import { type ApiContext, openStreams } from "../api/context.ts";
import { itself } from "../forward/peers.ts";
import { atLeader } from "../forward/served-stream.ts";
import { changeStream } from "./catalogue.ts";
import {
  atConsumersLeader,
  atConsumersLeaderIfExists,
  type ConsumerRequest,
  checkEnd,
  forwardedFor,
  listConsumers,
  streamsOf,
  withNamedStream,
} from "./consumer-requests.ts";

/** Shortest lease: a worker needs time to receive the records and respond. */
const leaseMinMs = 1_000;
/** Longest lease or delay: 12 hours. */
const leaseMaxMs = 43_200_000;
/** Highest `deliveries_max`. */
const deliveriesMaxLimit = 1_000;

/** @throws {TailraceError} `invalid_field` */
export function leaseMsOf(leaseMs: number): number {
  if (leaseMs >= leaseMinMs && leaseMs <= leaseMaxMs) return leaseMs;
  throw invalidField("lease_ms", `it is ${leaseMs}`, `Use ${leaseMinMs} to ${leaseMaxMs}`);
}

export async function acknowledgeRecords(
  api: ApiContext,
  request: AcknowledgeRecordsRequest,
  call: Call,
): Promise<AcknowledgeRecordsResponse> {
  const response = await changeLease(api, request, call, ({ name, leaseId, offsets }) => ({
    here: async (log) => {
      const lost = await api.groups.acknowledge(log, name, leaseId, offsets);
      return create(AcknowledgeRecordsResponseSchema, { lostOffsets: lost.map(fromPosition) });
    },
    there: forwardedFor(ConsumerService.method.acknowledgeRecords, request, name.streamId),
  }));
  return response ?? create(AcknowledgeRecordsResponseSchema, { lostOffsets: request.offsets });
}

export async function releaseRecords(
  api: ApiContext,
  request: ReleaseRecordsRequest,
  call: Call,
): Promise<ReleaseRecordsResponse> {
  const response = await changeLease(api, request, call, ({ name, leaseId, offsets }) => ({
    here: async (log) => {
      const lost = request.undelivered
        ? await api.groups.undoDelivery(log, name, leaseId, offsets)
        : (await api.groups.postpone(log, name, leaseId, offsets, request.delayMs)).lost;
      return create(ReleaseRecordsResponseSchema, { lostOffsets: lost.map(fromPosition) });
    },
    there: forwardedFor(ConsumerService.method.releaseRecords, request, name.streamId),
  }));
  return response ?? create(ReleaseRecordsResponseSchema, { lostOffsets: request.offsets });
}

export async function extendLease(
  api: ApiContext,
  request: ExtendLeaseRequest,
  call: Call,
): Promise<ExtendLeaseResponse> {
  const response = await changeLease(api, request, call, ({ name, leaseId, offsets }) => ({
    here: async (log) => {
      const chosenMs = request.leaseMs === 0 ? undefined : request.leaseMs;
      const { lost, ms: leaseMs } = await api.groups.postpone(log, name, leaseId, offsets, chosenMs);
      return create(ExtendLeaseResponseSchema, { lostOffsets: lost.map(fromPosition), leaseMs });
    },
    there: forwardedFor(ConsumerService.method.extendLease, request, name.streamId),
  }));
  return response ?? create(ExtendLeaseResponseSchema, { lostOffsets: request.offsets });
}

export async function setGroup(api: ApiContext, request: SetGroupRequest, call: Call): Promise<SetGroupResponse> {
  checkStreamName(request.stream, "stream");
  call.stream = request.stream;
  api.permissions.require(call, "configure", request.stream, "change a group of");
  checkConsumerName("group", request.group);
  const { deadLetterStream, deliveriesMax, offset } = request;
  if (deliveriesMax !== undefined && (deliveriesMax < 1 || deliveriesMax > deliveriesMaxLimit)) {
    throw invalidField("deliveries_max", `it is ${deliveriesMax}`, `Use 1 to ${deliveriesMaxLimit}`);
  }
  const leaseMs = request.leaseMs === undefined ? undefined : leaseMsOf(request.leaseMs);
  if (offset !== undefined) toPosition(offset, "offset");
  if (deadLetterStream !== undefined && deadLetterStream !== "" && call.routing !== "forwarded") {
    await checkDeadLetterStream(api, deadLetterStream, request.stream, call);
  }
  return await changeStream(api, { name: request.stream }, call, () =>
    withNamedStream(api, request, call, async (stream) => {
      const name = { streamId: stream.id, stream: stream.name, name: request.group };
      if (offset !== undefined && call.routing !== "forwarded") {
        await call.race(checkEnd(api, stream, Number(offset), "the group"));
      }
      // Uses the node's own identity, because the lookup may go to another node, and the caller may lack read
      // permission.
      const findLogStart = () => openStreams(api).get(stream.name, stream.id, itself).resolve({ at: "earliest" });
      const response = await atConsumersLeader(api, call, {
        here: async (log) => {
          const nextOffset = offset === undefined ? undefined : toPosition(offset, "offset");
          const change = { leaseMs, deadLetterStream, deliveriesMax, nextOffset };
          const group = await api.groups.set(log, name, change, findLogStart);
          return create(SetGroupResponseSchema, { group: messageOf(group) });
        },
        there: forwardedFor(ConsumerService.method.setGroup, request, stream.id),
      });
      api.receivers.of(stream.id, request.group).waker.wake();
      return response;
    }),
  );
}

/** The node appends dead letters under its own identity, so the caller's permission to append is checked here. */
async function checkDeadLetterStream(api: ApiContext, name: string, stream: string, call: Call): Promise<void> {
  const field = "dead_letter_stream";
  checkStreamName(name, field);
  if (isSystemName(name)) throw systemStream(name, field, "appended to");
  if (name === stream) throw invalidField(field, "it is the stream of the group", "Use another stream");
  api.permissions.require(call, "append", name);
  await call.race(openStreams(api).find(name, undefined, call));
}

export async function getGroup(api: ApiContext, request: GetGroupRequest, call: Call): Promise<GetGroupResponse> {
  checkStreamName(request.stream, "stream");
  api.permissions.require(call, "read", request.stream);
  checkConsumerName("group", request.group);
  return await withNamedStream(api, request, call, async ({ id: streamId, name: stream }) => {
    const group = await findGroup(api, { streamId, stream, name: request.group }, call);
    if (group === undefined) return create(GetGroupResponseSchema);
    await withLag(api, [group], call);
    return create(GetGroupResponseSchema, { group });
  });
}

async function findGroup(api: ApiContext, name: GroupName, call: Call): Promise<GroupMessage | undefined> {
  const request = create(GetGroupRequestSchema, { stream: name.stream, group: name.name });
  const response = await atConsumersLeaderIfExists(api, call, {
    here: async (log) => {
      const group = await api.groups.get(log, name);
      return create(GetGroupResponseSchema, group === undefined ? {} : { group: messageOf(group) });
    },
    there: forwardedFor(ConsumerService.method.getGroup, request, name.streamId),
  });
  return response?.group;
}

export async function listGroups(api: ApiContext, request: ListGroupsRequest, call: Call): Promise<ListGroupsResponse> {
  const response = await listConsumers(api, request, call, (page) => ({
    here: async (log) => {
      const { items, next = "" } = await api.groups.list(log, page);
      return create(ListGroupsResponseSchema, { groups: items.map(messageOf), nextPageToken: next });
    },
    there: forwardedFor(ConsumerService.method.listGroups, request, page.streamId),
  }));
  const { groups = [], nextPageToken = "" } = response ?? {};
  const shown = groups.filter(({ stream }) => api.permissions.allows(call, "read", stream));
  await withLag(api, shown, call);
  return create(ListGroupsResponseSchema, { groups: shown, nextPageToken });
}

export async function deleteGroup(
  api: ApiContext,
  request: DeleteGroupRequest,
  call: Call,
): Promise<DeleteGroupResponse> {
  checkStreamName(request.stream, "stream");
  call.stream = request.stream;
  api.permissions.require(call, "configure", request.stream, "delete a group of");
  checkConsumerName("group", request.group);
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    const response = await atConsumersLeaderIfExists(api, call, {
      here: async (log) => {
        const deleted = await api.groups.delete(log, { streamId, name: request.group });
        return create(DeleteGroupResponseSchema, { deleted });
      },
      there: forwardedFor(ConsumerService.method.deleteGroup, request, streamId),
    });
    return response ?? create(DeleteGroupResponseSchema);
  });
}

/** Adds the lag of each group whose stream is available. For a forwarded request, the forwarding node does this. */
async function withLag(api: ApiContext, groups: readonly GroupMessage[], call: Call): Promise<void> {
  if (call.routing === "forwarded") return;
  const streams = await streamsOf(api, groups, call);
  for (const group of groups) {
    const stream = streams.get(group.streamId);
    if (stream === undefined) continue;
    const next = Math.max(Number(group.nextOffset), Number(stream.logStart));
    group.lag = fromPosition(group.open + Math.max(Number(stream.highWatermark) - next, 0));
  }
}

function messageOf(group: Group): GroupMessage {
  const { stream, name, leaseMs, deadLetterStream, deliveriesMax, open } = group;
  return create(GroupSchema, {
    stream,
    name,
    leaseMs,
    deadLetterStream,
    deliveriesMax,
    streamId: fromPosition(group.streamId),
    nextOffset: fromPosition(group.nextOffset),
    open: open.length,
    oldestOffset: fromPosition(open[0]?.offset ?? group.nextOffset),
    deleted: fromPosition(group.deleted),
  });
}

/**
 * Releases leased records that never reached a client. If that fails, they are redelivered when the lease expires. Dead
 * letters stay leased, because this node may be moving them to the dead-letter stream.
 */
export function releaseUnread(api: ApiContext, name: GroupName, granted: LeaseRecordsResponse): void {
  const { leaseId } = granted;
  const dead = new Set(granted.deadOffsets);
  const offsets = granted.offsets.filter((offset) => !dead.has(offset));
  if (offsets.length === 0) return;
  const request = create(ReleaseRecordsRequestSchema, { ...leaseFields(name, leaseId), offsets, undelivered: true });
  const released = asNode(api, {
    here: (log) => api.groups.undoDelivery(log, name, Number(leaseId), offsets.map(Number)),
    there: forwardedFor(ConsumerService.method.releaseRecords, request, name.streamId),
  });
  released.catch(() => {});
}

/** Acknowledges a record that has been moved to the dead-letter stream. */
export async function acknowledgeDead(
  api: ApiContext,
  name: GroupName,
  leaseId: bigint,
  offset: number,
): Promise<void> {
  const request = create(AcknowledgeRecordsRequestSchema, {
    ...leaseFields(name, leaseId),
    offsets: [fromPosition(offset)],
  });
  await asNode(api, {
    here: (log) => api.groups.acknowledge(log, name, Number(leaseId), [offset]),
    there: forwardedFor(ConsumerService.method.acknowledgeRecords, request, name.streamId),
  });
}

function leaseFields({ stream, name, streamId }: GroupName, leaseId: bigint) {
  return { stream, streamId: fromPosition(streamId), group: name, leaseId };
}

/** Serves a request on the leader of `_consumers`, under this node's own identity. */
async function asNode(api: ApiContext, request: ConsumerRequest<unknown>): Promise<void> {
  const log = openStreams(api).get(consumersName, undefined, itself);
  await atLeader(log, { verb: "use the consumers in stream", ...request, repeats: true });
}

/** A request about leased records. */
interface LeaseRequest {
  readonly stream: string;
  readonly streamId?: bigint | undefined;
  readonly group: string;
  readonly leaseId: bigint;
  readonly offsets: readonly bigint[];
  readonly delayMs?: number;
  readonly leaseMs?: number;
}

interface LeasedRecords {
  readonly name: ConsumerName;
  readonly leaseId: number;
  readonly offsets: readonly number[];
}

/** Changes leases on the leader of `_consumers`. Resolves with undefined if that stream doesn't exist. */
async function changeLease<T>(
  api: ApiContext,
  request: LeaseRequest,
  call: Call,
  change: (leased: LeasedRecords) => ConsumerRequest<T>,
): Promise<T | undefined> {
  checkStreamName(request.stream, "stream");
  api.permissions.require(call, "read", request.stream);
  checkConsumerName("group", request.group);
  const { delayMs = 0, leaseMs = 0 } = request;
  if (delayMs > leaseMaxMs) throw invalidField("delay_ms", `it is ${delayMs}`, `Use ${leaseMaxMs} or less`);
  if (leaseMs !== 0) leaseMsOf(leaseMs);
  const { length } = request.offsets;
  if (length > groupOpenMax) {
    throw invalidField("offsets", `it has ${length} items, more than ${groupOpenMax}`, "Send several requests");
  }
  const leaseId = toPosition(request.leaseId, "lease_id");
  const offsets = request.offsets.map((offset, at) => toPosition(offset, `offsets[${at}]`));
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    const response = await atConsumersLeaderIfExists(
      api,
      call,
      change({ name: { streamId, name: request.group }, leaseId, offsets }),
    );
    api.receivers.of(streamId, request.group).waker.wake();
    return response;
  });
}
