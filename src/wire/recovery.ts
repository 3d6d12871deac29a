/**
 * The wire form of a recovery's plan.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Loss } from "../model/loss-plan.ts";
import type { PlannedLoss, PlannedLossSchema } from "./gen/tailrace/v1/cluster_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

export function plannedLossMessage({ id, from, term = 0 }: Loss): MessageInitShape<typeof PlannedLossSchema> {
  return { streamId: fromPosition(id), endOffset: fromPosition(from), lastTerm: fromPosition(term) };
}

/** The message has no name, so that the plan of a whole cluster fits into a request. @throws {TailraceError} */
export function plannedLossIn({ streamId, endOffset, lastTerm }: PlannedLoss): Loss {
  return {
    id: toPosition(streamId, "plan.losses.stream_id"),
    stream: "",
    from: toPosition(endOffset, "plan.losses.end_offset"),
    term: toPosition(lastTerm, "plan.losses.last_term"),
  };
}
