import { create } from "@bufbuild/protobuf";
import type { Notice } from "../model/notice.ts";
import { type Notice as NoticeMessage, NoticeSchema } from "./gen/tailrace/v1/cluster_pb.ts";

/** Limits for the notices that another node reports. */
const noticesMax = 20;
const textMaxLength = 1_000;

export function fromNotices(notices: readonly Notice[]): NoticeMessage[] {
  return notices.map(({ kind, severity, what, todo }) =>
    create(NoticeSchema, { kind, isProblem: severity === "problem", what, todo }),
  );
}

export function toNotices(reported: readonly NoticeMessage[]): readonly Notice[] {
  return reported.slice(0, noticesMax).map(({ kind, isProblem, what, todo }) => ({
    kind: kind.slice(0, textMaxLength),
    severity: isProblem ? "problem" : "warning",
    what: what.slice(0, textMaxLength),
    todo: todo.slice(0, textMaxLength),
  }));
}
