/**
 * The leader's part of ReceiveRecords (`receive.ts`): it decides which records of a window to lease.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { rescanOffset } from "../../../consumer/backlogs.ts";
import { forwardedUnchanged } from "../../../routing/served-stream.ts";
import {
  type LeaseRecordsRequest,
  type LeaseRecordsResponse,
  LeaseRecordsResponseSchema,
  LeaseService,
} from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";
import { atConsumersLeader, type ConsumerRequest, ownerOf, subjectsOf } from "./consumer-requests.ts";
import { isRouteStopped } from "./dead-letter-routes.ts";
import { releaseUnread } from "./groups.ts";

/** Leases records at the leader of `_consumers`, for another node. */
export async function leaseRecords(
  api: ApiContext,
  request: LeaseRecordsRequest,
  call: Call,
): Promise<LeaseRecordsResponse> {
  return await atConsumersLeader(api, call, leasing(api, request, call));
}

export function leasing(
  api: ApiContext,
  request: LeaseRecordsRequest,
  call: Call,
): ConsumerRequest<LeaseRecordsResponse> {
  const name = { streamId: toPosition(request.streamId, "stream_id"), stream: request.stream, name: request.group };
  /** Releases the lease if the client disconnects early, so that other workers get the records at once. */
  const releaseOnCancel = (granted: LeaseRecordsResponse) => {
    call.onEnd(() => releaseUnread(api, name, granted));
    return granted;
  };
  const there = forwardedUnchanged(LeaseService.method.leaseRecords, request);
  return {
    isChange: true,
    here: async (log) => {
      const facts = {
        logStart: toPosition(request.logStart, "log_start"),
        startOffset: toPosition(request.startOffset, "start_offset"),
        keys: request.keys,
        bytes: request.bytes,
        dues: request.dueMs.length === request.keys.length ? request.dueMs.map(Number) : undefined,
      };
      const { stamps } = openStreams(api);
      const granted = await api.groups.lease(log, { ...name, owner: ownerOf(api, call) }, facts, {
        maxRecords: request.maxRecords,
        maxBytes: request.maxBytes,
        leaseMs: request.leaseMs === 0 ? undefined : request.leaseMs,
        receiveId: request.receiveId,
        mustExist: request.mustExist,
        check: () => stamps.check(call.stamp, log, ...subjectsOf(request)),
        isRouteStopped: (group) => isRouteStopped(api, group),
        useFeature: (feature, action) => openCluster(api).features.use([feature], action),
      });
      if (typeof granted === "string") return create(LeaseRecordsResponseSchema, { [granted]: true });
      const { group, records, dead, dueMs } = granted;
      const rescanAt = rescanOffset(group);
      return releaseOnCancel(
        create(LeaseRecordsResponseSchema, {
          leaseId: fromPosition(records.length === 0 ? 0 : group.lastLeaseId),
          offsets: records.map(({ offset }) => fromPosition(offset)),
          deliveries: records.map(({ deliveries }) => deliveries),
          leaseMs: granted.leaseMs,
          nextOffset: fromPosition(group.nextOffset),
          open: group.open.length,
          delayed: fromPosition(group.delayed),
          dueMs,
          deadOffsets: [...dead].map(fromPosition),
          errors: dead.size === 0 ? [] : records.map(({ error = "" }) => error),
          deadLetterStream: group.deadLetterStream,
          groupId: fromPosition(group.id),
          alone: granted.isAlone,
          rescanOffset: rescanAt === undefined ? undefined : fromPosition(rescanAt),
        }),
      );
    },
    there: { ...there, answer: (response) => releaseOnCancel(there.answer(response)) },
  };
}
