/**
 * The wire form of a recovery's plan.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Loss, LossPlan } from "../model/loss-plan.ts";
import type { PlannedLoss, PlannedLossSchema, RecoveryPlan, RecoveryPlanSchema } from "./gen/tailrace/v1/cluster_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

type Accepted = Pick<LossPlan, "subject" | "losses" | "epoch">;

export function planMessage({ subject, losses, epoch }: Accepted): MessageInitShape<typeof RecoveryPlanSchema> {
  return { clusterId: subject, losses: losses.map(plannedLossMessage), ...epochField(epoch) };
}

/** @throws {TailraceError} */
export function planIn(plan: RecoveryPlan): Accepted {
  return { subject: plan.clusterId, losses: plan.losses.map(plannedLossIn), ...epochIn(plan) };
}

export function epochField(epoch: number | undefined): { epoch?: bigint } {
  return epoch === undefined ? {} : { epoch: fromPosition(epoch) };
}

/** @throws {TailraceError} */
export function epochIn({ epoch }: { readonly epoch?: bigint | undefined }): { epoch?: number } {
  return epoch === undefined ? {} : { epoch: toPosition(epoch, "epoch") };
}

function plannedLossMessage({ id, from, term = 0 }: Loss): MessageInitShape<typeof PlannedLossSchema> {
  return { streamId: fromPosition(id), endOffset: fromPosition(from), lastTerm: fromPosition(term) };
}

/** The message has no name, so that the plan of a whole cluster fits into a request. @throws {TailraceError} */
function plannedLossIn({ streamId, endOffset, lastTerm }: PlannedLoss): Loss {
  return {
    id: toPosition(streamId, "plan.losses.stream_id"),
    stream: "",
    from: toPosition(endOffset, "plan.losses.end_offset"),
    term: toPosition(lastTerm, "plan.losses.last_term"),
  };
}
