/**
 * Errors of forwarded requests. A rejection by the other node is thrown as if it came from this node. If there was no
 * response, the type of the error says whether the request may have been sent.
 * @module
 */

import { toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { wasNotProcessed } from "../base/http2-errors.ts";
import { type ErrorFacts, type Reason, TailraceError } from "../model/errors.ts";
import { detailOf, reasonOf } from "../protocol/errors.ts";
import { NoResponseError, UnreachableError } from "../routing/peers.ts";
import { type ErrorDetail, ErrorDetailSchema, Fate } from "../wire/gen/tailrace/v1/error_pb.ts";
import { toPosition } from "../wire/position.ts";

/** Converts the error of a call to another node. */
export function forwardedError(error: unknown): unknown {
  const failure = ConnectError.from(error);
  const detail = detailOf(failure);
  if (detail === undefined) {
    if (failure.code === Code.Unimplemented) return olderNode();
    return wasNotProcessed(failure.cause ?? error)
      ? new UnreachableError(failure.rawMessage, { cause: error })
      : new NoResponseError(failure.rawMessage);
  }
  const reason = reasonOf(detail);
  if (reason !== undefined) return rejectionFrom(reason, failure.rawMessage, detail);
  // The error has no reason. A timeout, a cancellation or an internal error of unknown outcome counts as no response.
  const isOver = failure.code === Code.DeadlineExceeded || failure.code === Code.Canceled;
  return isOver || detail.fate === Fate.UNKNOWN ? new NoResponseError(failure.rawMessage) : failure;
}

/** During a rolling upgrade, the leader may be a node that doesn't know the RPC. */
function olderNode(): TailraceError {
  const why = "the stream's leader runs an older version, which does not support this request";
  return new TailraceError("cluster_refused", {
    what: "Cannot serve the request",
    why,
    todo: "Upgrade all nodes of the cluster, then try again",
  });
}

function rejectionFrom(reason: Reason, message: string, detail: ErrorDetail): TailraceError {
  const [what = "", ...rest] = message.split(": ");
  return new TailraceError(reason, { what, why: rest.join(": "), todo: detail.todo }, factsOf(detail));
}

/** Keeps the whole detail for the client, and decodes the facts by which this node retries or redacts. */
function factsOf(detail: ErrorDetail): ErrorFacts {
  const { stream, logStart, nextOffset, field, limit, retryAfterMs, leader, fate } = detail;
  return {
    forwardedDetail: toBinary(ErrorDetailSchema, detail),
    ...(stream === "" ? {} : { stream }),
    ...(logStart === undefined ? {} : { logStart: toPosition(logStart, "log_start") }),
    ...(nextOffset === undefined ? {} : { nextOffset: toPosition(nextOffset, "next_offset") }),
    ...(field === "" ? {} : { field }),
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
    ...(leader === undefined ? {} : { leader: { nodeId: leader.nodeId, url: leader.url } }),
    ...(detail.stamp === undefined ? {} : { stamp: detail.stamp }),
    ...(detail.needsArchive && { needsArchive: true }),
    ...(limit === undefined
      ? {}
      : {
          limit: {
            name: limit.name,
            value: Number(limit.value),
            ...(limit.actual === undefined ? {} : { actual: Number(limit.actual) }),
          },
        }),
    ...outcomeOf(fate),
  };
}

function outcomeOf(fate: Fate): Pick<ErrorFacts, "fate"> {
  if (fate === Fate.UNSPECIFIED) return {};
  return { fate: fate === Fate.NOTHING_WRITTEN ? "nothing_written" : "unknown" };
}
