/**
 * The operations of ConsumerService, and those that its nodes call on the leader of `_consumers`.
 * @module
 */

import { isPrefixPattern } from "../../../model/stream-pattern.ts";
import { LeaseService } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { ConsumerService } from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { operationsOf } from "../operation.ts";
import { rewindConsumers } from "../rewind-consumers.ts";
import { commitCursor, deleteCursor, getCursor, listCursors, setCursor } from "./cursors.ts";
import { endRoutes } from "./dead-letter-routes.ts";
import {
  acknowledgeRecords,
  deleteGroup,
  extendLease,
  getGroup,
  listGroups,
  releaseRecords,
  setGroup,
} from "./groups.ts";
import { leaseRecords } from "./lease-records.ts";
import {
  acknowledgePulled,
  checkNoPattern,
  checkStreamOrPattern,
  extendPulled,
  pullRecords,
  releasePulled,
} from "./pull.ts";
import { receiveRecords } from "./receive.ts";

const reading = { of: "request", operation: "read", field: "stream" } as const;
const configuring = { of: "request", operation: "configure", field: "stream" } as const;
// rule worker-needs-read
const working = { ...reading, checkName: checkStreamOrPattern };
const onGroup = { checkName: checkNoPattern };

type Run<I, O> = (api: ApiContext, request: I, call: Call) => Promise<O>;

function either<I extends { readonly stream: string }, O>(onStream: Run<I, O>, onPattern: Run<I, O>): Run<I, O> {
  return (api, request, call) => (isPrefixPattern(request.stream) ? onPattern : onStream)(api, request, call);
}

export const consumerService = operationsOf(ConsumerService, {
  commitCursor: { needs: { ...reading, verb: "commit a cursor of" }, run: commitCursor },
  setCursor: { needs: { ...configuring, verb: "set a cursor of" }, run: setCursor },
  getCursor: { needs: reading, run: getCursor },
  listCursors: { needs: { of: "response", operation: "read", field: "cursors.stream" }, run: listCursors },
  deleteCursor: { needs: { ...configuring, verb: "delete a cursor of" }, run: deleteCursor },
  receiveRecords: {
    needs: { ...working, waits: ({ waitMs }) => waitMs > 0 },
    run: either(receiveRecords, pullRecords),
  },
  acknowledgeRecords: { needs: working, run: either(acknowledgeRecords, acknowledgePulled) },
  releaseRecords: { needs: working, run: either(releaseRecords, releasePulled) },
  extendLease: { needs: working, run: either(extendLease, extendPulled) },
  setGroup: { needs: { ...configuring, ...onGroup, verb: "change a group of" }, run: setGroup },
  getGroup: { needs: { ...reading, ...onGroup }, run: getGroup },
  listGroups: { needs: { of: "response", operation: "read", field: "groups.stream" }, run: listGroups },
  deleteGroup: { needs: { ...configuring, ...onGroup, verb: "delete a group of" }, run: deleteGroup },
});

export const leaseService = operationsOf(LeaseService, {
  leaseRecords: { needs: reading, run: leaseRecords },
  endRoutes: { needs: { of: "cluster", operation: "administer" }, run: endRoutes },
  rewindConsumers: { needs: { of: "cluster", operation: "administer" }, run: rewindConsumers },
});
