import { create } from "@bufbuild/protobuf";
import type { Branch } from "../model/branch.ts";
import { type Branch as BranchMessage, BranchSchema } from "./gen/tailrace/v1/stream_pb.ts";
import { fromPosition } from "./position.ts";
import { fromMicros } from "./timestamp.ts";

export function branchMessage({ offset, micros }: Branch): BranchMessage {
  return create(BranchSchema, { offset: fromPosition(offset), time: fromMicros(micros) });
}
