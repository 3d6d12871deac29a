/**
 * The protocol's responses. An error is a problem document, as in REST, with the protocol's status and headers.
 * @module
 */

import type { ConnectError } from "@connectrpc/connect";
import { Code } from "@connectrpc/connect";
import type { CloseReason } from "../../../model/close-reason.ts";
import { limitName } from "../../../model/limits.ts";
import { detailOf, reasonOf, withDetail } from "../../../protocol/errors.ts";
import { toCloseReason } from "../../../wire/close-reason.ts";
import type { ErrorDetail } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import type { FrontContext } from "../context.ts";
import { restError } from "../problems.ts";
import type { WebRequest } from "../web-request.ts";
import { formatOffset } from "./offsets.ts";

export type HeaderFields = Record<string, string>;

/**
 * Writers choose the content type of a stream, so a browser must never run a response as a page or a script. Nor may it
 * load images or styles, whose URLs would tell a writer who reads the stream, and could include later records.
 */
export const safetyHeaders = {
  "x-content-type-options": "nosniff",
  "cross-origin-resource-policy": "same-origin",
  "content-security-policy": "sandbox; default-src 'none'; img-src data:; style-src 'unsafe-inline'",
} as const;

/**
 * The headers of a body of records. A browser downloads markup instead of showing it, because no policy stops a
 * `<link>` with `preconnect` or `dns-prefetch`.
 */
export function contentHeaders(contentType: string): HeaderFields {
  const mayBeMarkup = /html|xml|xsl|multipart|rfc822/i.test(contentType);
  return { "content-type": contentType, ...(mayBeMarkup && { "content-disposition": "attachment" }) };
}

/** The headers that tell where a stream ends, or where a reader continues. */
export function positionHeaders(nextOffset: number, closeReason: CloseReason | undefined): HeaderFields {
  const offset = formatOffset(nextOffset);
  return closeReason
    ? { "stream-next-offset": offset, ...closeHeaders(closeReason) }
    : { "stream-next-offset": offset };
}

/** The reason is an extension of the protocol. */
export function closeHeaders(reason: CloseReason): HeaderFields {
  return { "stream-closed": "true", "tailrace-close-reason": reason };
}

export function errorResponse(web: WebRequest, failure: ConnectError, api: FrontContext): Response {
  const detail = detailOf(failure);
  const response = forkedResponse(web, api, detail) ?? restError(failure, statusOf(web, failure, detail));
  for (const [name, value] of Object.entries(detail ? headersOf(web, detail, response.status) : {})) {
    response.headers.set(name, value);
  }
  return response;
}

/** The response if the missing stream was deleted, and has forks. The missing stream of a PUT is a fork's source. */
function forkedResponse(web: WebRequest, api: FrontContext, detail: ErrorDetail | undefined): Response | undefined {
  const state = api.state();
  if (detail === undefined || reasonOf(detail) !== "stream_not_found" || state.kind !== "serving") return undefined;
  if (!state.streams.hasForks(detail.stream)) return undefined;
  const message = `Cannot find stream "${detail.stream}": it was deleted, and only its forks remain`;
  const failure = withDetail(Code.NotFound, message, { ...detail, todo: "Use one of its forks, or another name" });
  return restError(failure, web.method === "PUT" ? 409 : 410);
}

/** Undefined if the status is that of REST. Clients retry 429 and 503 without end, and take 409 to a PUT for "exists". */
function statusOf(web: WebRequest, failure: ConnectError, detail: ErrorDetail | undefined): number | undefined {
  switch (detail && reasonOf(detail)) {
    case "invalid_field":
      return detail?.field === "Content-Type" && web.header("content-type") ? 409 : undefined;
    case "limit":
      return detail?.limit?.name === limitName("storedMaxBytes") ? 413 : undefined;
    case "cluster_refused":
      // The first use of a feature waits until all nodes are upgraded and running.
      return 503;
    case "below_log_start":
      // A trim has overtaken a read from the beginning, which a retry starts at the new beginning.
      return web.method === "GET" && (web.query.get("offset") ?? "-1") === "-1" ? 503 : 410;
    case "stale_epoch":
      return 403;
    case "sequence_gap":
      // The stream knows the producer, so it expects 0 only in a new epoch.
      return detail?.producer?.sequence === 0n ? 400 : 409;
    default:
      return failure.code === Code.FailedPrecondition ? 409 : undefined;
  }
}

function headersOf(web: WebRequest, detail: ErrorDetail, status: number): HeaderFields {
  const { producer, nextOffset = 0n } = detail;
  const reason = reasonOf(detail);
  if (reason === "stale_epoch") return { "producer-epoch": String(producer?.epoch) };
  const headers =
    reason === "stream_closed" ? positionHeaders(Number(nextOffset), toCloseReason(detail.closeReason)) : {};
  const received = web.method === "POST" ? web.header("producer-seq") : undefined;
  if (status !== 409 || received === undefined) return headers;
  // The protocol's client takes every 409 for a gap, and resends the batch for ever unless it was the expected one.
  const isGap = reason === "sequence_gap" || reason === "unknown_producer";
  const expected = isGap ? String(producer?.sequence ?? 0) : received;
  return { ...headers, "producer-expected-seq": expected, "producer-received-seq": received };
}
