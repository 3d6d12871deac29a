/**
 * The operations of ConsumerService for consumer groups, except ReceiveRecords (`receive.ts`).
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { groupOpenMax, skippedOf } from "../../../consumer/backlogs.ts";
import { checkConsumerName } from "../../../consumer/consumer-log.ts";
import type { ConsumerGroup, ConsumerGroupName, LeasedRecords } from "../../../consumer/groups.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { checkStreamName, isSystemName } from "../../../model/stream-name.ts";
import { itself } from "../../../routing/peers.ts";
import { systemStream } from "../../../stream/stream-errors.ts";
import type { RouteSetter, StoredConsumerGroup } from "../../../wire/consumer-group.ts";
import type { LeaseRecordsResponse } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import {
  type AcknowledgeRecordsRequest,
  type AcknowledgeRecordsResponse,
  ConsumerService,
  type DeleteGroupRequest,
  type DeleteGroupResponse,
  type ExtendLeaseRequest,
  type ExtendLeaseResponse,
  type GetGroupRequest,
  type GetGroupResponse,
  type Group as GroupMessage,
  GroupSchema,
  type ListGroupsRequest,
  type ListGroupsResponse,
  type ReleaseRecordsRequest,
  type ReleaseRecordsResponse,
  type SetGroupRequest,
  type SetGroupResponse,
} from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, optionalPosition, toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";
import {
  addLag,
  atConsumersLeader,
  atConsumersLeaderAsNode,
  atConsumersLeaderIfExists,
  type ConsumerRequest,
  consumerRequest,
  listConsumers,
  offsetToStore,
  ownerOf,
  subjectsOf,
  withCurrentStream,
  withNamedStream,
} from "./consumer-requests.ts";
import {
  checkDeadLetterStream,
  isMissing,
  isRouteStopped,
  isSetterUnknown,
  requireWithoutClaims,
  setterAfter,
  setterOf,
} from "./dead-letter-routes.ts";

const { method } = ConsumerService;

/** Shortest lease: a worker needs time to receive the records and respond. */
const leaseMinMs = 1_000;
/** Longest lease or delay: 12 hours. */
const leaseMaxMs = 43_200_000;
/** Highest `deliveries_max`. */
const deliveriesMaxLimit = 1_000;

/** @throws {TailraceError} `invalid_field` */
export function leaseMsOf(leaseMs: number): number {
  if (leaseMs >= leaseMinMs && leaseMs <= leaseMaxMs) return leaseMs;
  throw invalidField("lease_ms", `${leaseMs} is out of range`, `Use ${leaseMinMs} to ${leaseMaxMs}`);
}

export async function acknowledgeRecords(
  api: ApiContext,
  request: AcknowledgeRecordsRequest,
  call: Call,
): Promise<AcknowledgeRecordsResponse> {
  const response = await changeLease(api, request, call, (leased) => acknowledging(api, request, leased));
  return response ?? create(method.acknowledgeRecords.output, { lostOffsets: request.offsets });
}

function acknowledging(api: ApiContext, request: AcknowledgeRecordsRequest, leased: LeasedRecords) {
  return consumerRequest(method.acknowledgeRecords, request, leased.name.streamId, async (log) => {
    const lost = await api.groups.acknowledge(log, leased);
    return { lostOffsets: lost.map(fromPosition) };
  });
}

export async function releaseRecords(
  api: ApiContext,
  request: ReleaseRecordsRequest,
  call: Call,
): Promise<ReleaseRecordsResponse> {
  if (request.receiveId !== 0n) return await undoReceive(api, request, call);
  const response = await changeLease(api, request, call, (leased) => releasing(api, request, leased));
  return response ?? create(method.releaseRecords.output, { lostOffsets: request.offsets });
}

async function undoReceive(
  api: ApiContext,
  request: ReleaseRecordsRequest,
  call: Call,
): Promise<ReleaseRecordsResponse> {
  checkConsumerName("group", request.group);
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    // An older leader ignores `receive_id`, and must not act on the other fields instead.
    const undoing = consumerRequest(method.releaseRecords, { ...request, offsets: [] }, streamId, async (log) => {
      await api.groups.undoReceive(log, { streamId, name: request.group }, request.receiveId);
      return {};
    });
    // This may create `_consumers`, because the release can overtake the first call of the first group.
    const response = await atConsumersLeader(api, call, undoing);
    api.receivers.of(streamId, request.group).waker.wake();
    return response;
  });
}

function releasing(api: ApiContext, request: ReleaseRecordsRequest, leased: LeasedRecords) {
  return consumerRequest(method.releaseRecords, request, leased.name.streamId, async (log) => {
    const lost = request.undelivered
      ? await api.groups.undoDelivery(log, leased)
      : await api.groups.release(log, leased, request, (group) => isRouteStopped(api, group));
    return { lostOffsets: lost.map(fromPosition) };
  });
}

export async function extendLease(
  api: ApiContext,
  request: ExtendLeaseRequest,
  call: Call,
): Promise<ExtendLeaseResponse> {
  const response = await changeLease(api, request, call, (leased) =>
    consumerRequest(method.extendLease, request, leased.name.streamId, async (log) => {
      const { lost, ms } = await api.groups.postpone(log, leased, request.leaseMs === 0 ? undefined : request.leaseMs);
      return { lostOffsets: lost.map(fromPosition), leaseMs: ms };
    }),
  );
  return response ?? create(method.extendLease.output, { lostOffsets: request.offsets });
}

export async function setGroup(api: ApiContext, request: SetGroupRequest, call: Call): Promise<SetGroupResponse> {
  checkConsumerName("group", request.group);
  const { deadLetterStream, deliveriesMax } = request;
  if (deliveriesMax !== undefined && (deliveriesMax < 1 || deliveriesMax > deliveriesMaxLimit)) {
    throw invalidField("deliveries_max", `${deliveriesMax} is out of range`, `Use 1 to ${deliveriesMaxLimit}`);
  }
  const leaseMs = request.leaseMs === undefined ? undefined : leaseMsOf(request.leaseMs);
  const isMove = request.offset !== undefined;
  const offset = optionalPosition(request.offset ?? request.startOffset, isMove ? "offset" : "start_offset");
  if (request.takeOver && !deadLetterStream) {
    throw invalidField("take_over", "the request has no dead-letter stream", "Name the stream of the route too");
  }
  const caller = deadLetterStream ? await checkRoute(api, request, deadLetterStream, call) : undefined;
  const setter = (known: StoredConsumerGroup) => setterAfter(known, request, caller);
  const check = (group: StoredConsumerGroup) => {
    call.authorize();
    if (caller?.token !== undefined && isMissing(api, caller.token)) throw tokenRevoked();
    // Short leases or an earlier position would send any record along the route.
    const why = group.deadLetterStream === "" ? undefined : api.permissions.whyNot(call, "read", group.stream, routing);
    if (why !== undefined) throw why;
  };
  return await withNamedStream(api, request, call, async (stream) => {
    const name = { streamId: stream.id, stream: stream.name, name: request.group, owner: ownerOf(api, call) };
    const startOffset = offset === undefined ? undefined : await offsetToStore(api, stream, offset, "the group", call);
    const nextOffset = isMove ? startOffset : undefined;
    const checked = { ...request };
    if (startOffset !== undefined) checked[isMove ? "offset" : "startOffset"] = fromPosition(startOffset);
    // Uses the node's own identity: the lookup may go to another node, and the caller may lack read permission.
    const findLogStart = () => openStreams(api).get(stream.name, stream.id, itself).resolve({ at: "earliest" });
    const setting = consumerRequest(method.setGroup, checked, stream.id, async (log) => {
      const onChange = () => openStreams(api).stamps.replace(call.stamp, log, ...subjectsOf(request));
      const change = { leaseMs, deadLetterStream, deliveriesMax, nextOffset, startOffset, setter, check, onChange };
      const group = await api.groups.set(log, name, change, findLogStart);
      return { group: messageOf(api, group, call), groupId: fromPosition(group.id) };
    });
    const response = await atConsumersLeader(api, call, setting);
    api.receivers.of(stream.id, request.group).waker.wake();
    if (api.permissions.allows(call, "read", stream.name)) {
      hideRoutes(api, response.group ? [response.group] : [], call);
      return response;
    }
    const given = { leaseMs: leaseMs ?? 0, deliveriesMax: deliveriesMax ?? 0, nextOffset: request.offset ?? 0n };
    return create(method.setGroup.output, {
      group: { stream: stream.name, streamId: fromPosition(stream.id), name: request.group, ...given },
    });
  });
}

const routing = "route dead letters from";

/**
 * Checks that the caller could copy the records itself, because the node later does so under its own identity. Resolves
 * with the caller as a setter.
 */
async function checkRoute(
  api: ApiContext,
  { stream, group }: SetGroupRequest,
  name: string,
  call: Call,
): Promise<RouteSetter | undefined> {
  const field = "dead_letter_stream";
  checkStreamName(name, field);
  if (isSystemName(name)) throw systemStream(name, field, "appended to");
  if (name === stream) throw invalidField(field, "it is the stream that the group consumes", "Use another stream");
  api.permissions.require(call, "read", stream, routing);
  api.permissions.require(call, "append", name);
  requireWithoutClaims(api, call, stream, name);
  if (call.routing !== "forwarded") await checkDeadLetterStream(api, name, call);
  const setter = setterOf(api, call, [stream, name]);
  if (setter === undefined) return undefined;
  const cluster = openCluster(api);
  // Another node may have accepted a token that this one doesn't know yet.
  if (setter.token !== undefined) await call.race(cluster.tokens.caughtUp());
  try {
    await call.race(cluster.features.use(["route_setters"], "Cannot set a dead-letter stream"));
  } catch (error) {
    if (!(error instanceof TailraceError && error.reason === "cluster_refused")) throw error;
    // Programs that set up their group at each start must keep working during an upgrade.
    const known = await getGroup(api, create(method.getGroup.input, { stream, group }), call);
    if (known.group?.deadLetterStream !== name) throw error;
  }
  return setter;
}

function tokenRevoked(): TailraceError {
  const todo = "Ask the token's creator for a new one";
  return new TailraceError("unauthenticated", {
    what: "Cannot set a dead-letter stream",
    why: "the access token was revoked",
    todo,
  });
}

/** Removes the names of dead-letter streams that the caller could not find out about directly. */
function hideRoutes({ permissions }: ApiContext, groups: readonly GroupMessage[], call: Call): void {
  for (const group of groups) {
    const name = group.deadLetterStream;
    if (name === "" || permissions.allows(call, "view", name) || permissions.allows(call, "append", name)) continue;
    group.deadLetterStream = "";
    group.deadLetterStreamHidden = true;
  }
}

export async function getGroup(api: ApiContext, request: GetGroupRequest, call: Call): Promise<GetGroupResponse> {
  checkConsumerName("group", request.group);
  return await withCurrentStream(api, request, call, async ({ id: streamId }) => {
    const getting = consumerRequest(method.getGroup, request, streamId, async (log) => {
      const group = await api.groups.get(log, { streamId, name: request.group });
      return { group: group && messageOf(api, group, call) };
    });
    const response = await atConsumersLeaderIfExists(api, call, getting);
    const groups = response?.group === undefined ? [] : [response.group];
    await addLag(api, groups, call, progressOf);
    hideRoutes(api, groups, call);
    return response ?? create(method.getGroup.output);
  });
}

export async function listGroups(api: ApiContext, request: ListGroupsRequest, call: Call): Promise<ListGroupsResponse> {
  const response = await listConsumers(api, request, call, (page) =>
    consumerRequest(method.listGroups, request, page.streamId, async (log) => {
      const { items, next = "" } = await api.groups.list(log, page);
      return { groups: items.map((group) => messageOf(api, group, call)), nextPageToken: next };
    }),
  );
  const { groups = [], nextPageToken = "" } = response ?? {};
  await addLag(api, groups, call, progressOf);
  hideRoutes(api, groups, call);
  return create(method.listGroups.output, { groups, nextPageToken });
}

export async function deleteGroup(
  api: ApiContext,
  request: DeleteGroupRequest,
  call: Call,
): Promise<DeleteGroupResponse> {
  checkConsumerName("group", request.group);
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    const deleting = consumerRequest(method.deleteGroup, request, streamId, async (log) => {
      openStreams(api).stamps.replace(call.stamp, log, ...subjectsOf(request));
      return { deleted: await api.groups.delete(log, { streamId, name: request.group }) };
    });
    const response = await atConsumersLeaderIfExists(api, call, deleting);
    api.receivers.of(streamId, request.group).waker.wake();
    return response ?? create(method.deleteGroup.output);
  });
}

function progressOf({ nextOffset, open, skipped }: GroupMessage) {
  return { nextOffset, open: open + Number(skipped) };
}

function messageOf(api: ApiContext, group: ConsumerGroup, call: Call): GroupMessage {
  const { stream, name, leaseMs, deadLetterStream, deliveriesMax, open, backlogs } = group;
  return create(GroupSchema, {
    stream,
    name,
    leaseMs,
    deadLetterStream,
    deadLettersStopped: isRouteStopped(api, group),
    deadLettersSetterUnknown: isSetterUnknown(api, group, call),
    deliveriesMax,
    streamId: fromPosition(group.streamId),
    nextOffset: fromPosition(group.nextOffset),
    open: open.length,
    oldestOffset: fromPosition(Math.min(open[0]?.offset ?? group.nextOffset, ...backlogs.map(({ offset }) => offset))),
    skipped: fromPosition(skippedOf(group)),
    deleted: fromPosition(group.deleted),
    delayed: fromPosition(group.delayed),
    delayedMaxReached: group.isDelayedMaxReached,
  });
}

/**
 * Releases leased records that never reached a client. If the release fails, the records are redelivered when the lease
 * expires. Dead letters stay leased, because this node may be moving them to the dead-letter stream.
 */
export function releaseUnread(api: ApiContext, name: ConsumerGroupName, granted: LeaseRecordsResponse): void {
  const { leaseId } = granted;
  const dead = new Set(granted.deadOffsets);
  const offsets = granted.offsets.filter((offset) => !dead.has(offset));
  if (offsets.length === 0) return;
  const fields = { stream: name.stream, group: name.name, leaseId, offsets, undelivered: true };
  const leased = { name, leaseId: Number(leaseId), offsets: offsets.map(Number) };
  atConsumersLeaderAsNode(api, releasing(api, create(method.releaseRecords.input, fields), leased)).catch(() => {});
}

/** Acknowledges a record that has been moved to the dead-letter stream. */
export function acknowledgeDead(
  api: ApiContext,
  name: ConsumerGroupName,
  leaseId: bigint,
  offset: number,
): Promise<void> {
  const fields = { stream: name.stream, group: name.name, leaseId, offsets: [fromPosition(offset)] };
  const leased = { name, leaseId: Number(leaseId), offsets: [offset] };
  return atConsumersLeaderAsNode(api, acknowledging(api, create(method.acknowledgeRecords.input, fields), leased));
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

/**
 * Changes leases on the leader of `_consumers`, the system stream that stores consumer groups. Resolves with undefined
 * if `_consumers` doesn't exist.
 */
async function changeLease<T>(
  api: ApiContext,
  request: LeaseRequest,
  call: Call,
  change: (leased: LeasedRecords) => ConsumerRequest<T>,
): Promise<T | undefined> {
  checkConsumerName("group", request.group);
  const records = leasedOf(request);
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    const leased = { ...records, name: { streamId, name: request.group } };
    const response = await atConsumersLeaderIfExists(api, call, change(leased));
    api.receivers.of(streamId, request.group).waker.wake();
    return response;
  });
}

/** Validates a request. @throws {TailraceError} `invalid_field` */
export function leasedOf(request: LeaseRequest): Omit<LeasedRecords, "name"> {
  const { delayMs = 0, leaseMs = 0 } = request;
  if (delayMs > leaseMaxMs) throw invalidField("delay_ms", `${delayMs} is too long`, `Use ${leaseMaxMs} or less`);
  if (leaseMs !== 0) leaseMsOf(leaseMs);
  const { length } = request.offsets;
  if (length > groupOpenMax) {
    throw invalidField("offsets", `it has ${length} items, more than ${groupOpenMax}`, "Send several requests");
  }
  const leaseId = toPosition(request.leaseId, "lease_id");
  const offsets = request.offsets.map((offset, at) => toPosition(offset, `offsets[${at}]`));
  return { leaseId, offsets };
}
