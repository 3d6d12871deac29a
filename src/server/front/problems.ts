import { type JsonValue, toJson } from "@bufbuild/protobuf";
import { Code, type ConnectError } from "@connectrpc/connect";
import { codeToHttpStatus, codeToString } from "@connectrpc/connect/protocol-connect";
import { type Limits, limitName } from "../../model/limits.ts";
import { quotaLimits } from "../../model/quota-limits.ts";
import { withoutTokenSecrets } from "../../model/token-secrets.ts";
import { acceptedEncodings, isUnsupportedEncoding } from "../../protocol/compression.ts";
import { detailOf, reasonOf, withDetail } from "../../protocol/errors.ts";
import { bodyTimeoutName } from "../../protocol/message-body.ts";
import { requestMaxFieldsName } from "../../protocol/request-fields.ts";
import { type ErrorDetail, ErrorDetailSchema, Reason, ReasonSchema } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { noStore } from "./caching.ts";

/** Maps a request field that is named in an error to its query parameter. */
const parameters: ReadonlyMap<string, string> = new Map([
  ["end_offset", "end"],
  ["log_start", "before"],
  ...["start", "start.offset", "start.before_end", "start.append_time"].map((field) => [field, "from"] as const),
]);

/** Problem details (RFC 9457). Unlike in the standard, `detail` is an object, as it was in version 0.1.0. */
export interface Problem {
  readonly type: string;
  readonly title: string;
  readonly status: number;
  readonly code: string;
  readonly reason: string;
  readonly message: string;
  readonly hint: string;
  readonly detail: JsonValue | undefined;
}

export const problemType = "application/problem+json";

/** @param status By default, derived from the error's code and detail. */
export function problemOf(error: ConnectError, status = statusOf(error.code, detailOf(error))): Problem {
  const detail = detailOf(error);
  const code = codeToString(error.code);
  const field = detail?.field ?? "";
  const inTail = field.replace(/^streams\[\d+\]\./, "");
  const kind = (detail && reasonOf(detail)) ?? code;
  return {
    type: `urn:tailrace:error:${kind}`,
    title: kind.charAt(0).toUpperCase() + kind.slice(1).replaceAll("_", " "),
    status,
    code,
    reason: ReasonSchema.value[detail?.reason ?? Reason.UNSPECIFIED]?.name ?? "REASON_UNSPECIFIED",
    message: error.rawMessage.replace(`Invalid ${field}:`, `Invalid ${parameters.get(inTail) ?? inTail}:`),
    hint: detail?.todo ?? "",
    detail: detail && toJson(ErrorDetailSchema, detail),
  };
}

/** An error as REST returns it. */
export function restError(error: ConnectError, status?: number): Response {
  const detail = detailOf(error);
  const problem = problemOf(error, status);
  const headers = new Headers({ "content-type": problemType, "cache-control": noStore });
  if (detail?.retryAfterMs !== undefined) headers.set("retry-after", String(Math.ceil(detail.retryAfterMs / 1000)));
  if (isUnsupportedEncoding(detail)) headers.set("accept-encoding", acceptedEncodings);
  return new Response(JSON.stringify(problem), { status: problem.status, headers });
}

/** The response for a method that a path doesn't support. */
export function unsupportedMethod(
  { method, path }: { readonly method: string; readonly path: string },
  methods: readonly string[],
  { requestId, todo }: { readonly requestId: string; readonly todo?: string | undefined },
): Response {
  const allowed = methods.join(", ");
  const message = `${method.slice(0, 20)} is not supported at ${withoutTokenSecrets(path).slice(0, 200)}: use ${allowed}`;
  const error = withDetail(Code.Unimplemented, message, { requestId, todo: todo ?? `Use ${allowed}` });
  const response = restError(error, 405);
  response.headers.set("allow", allowed);
  return response;
}

/** Limits that a retry of the same request would exceed again, with their HTTP status. */
const requestLimits: Readonly<Partial<Record<keyof Limits, number>>> = {
  requestMaxBytes: 413,
  batchMaxBytes: 413,
  batchMaxRecords: 413,
  jsonBatchMaxRecords: 413,
  recordMaxBytes: 413,
  recordMaxHeaders: 413,
  readMaxBytes: 400,
  readMaxWaitMs: 400,
  tailMaxStreams: 400,
  tailHeartbeatMs: 400,
};
const statusByLimit = new Map([
  ...Object.entries(requestLimits).map(([limit, status]) => [limitName(limit as keyof Limits), status] as const),
  ...Object.values(quotaLimits).map((name) => [name, 413] as const),
  [bodyTimeoutName, 408],
  [requestMaxFieldsName, 413],
  ["retention_bytes", 413],
]);

/**
 * Uses status 429 only for temporary limits. Clients retry a 429, and would retry forever if the request can never
 * succeed.
 */
function statusOf(code: Code, detail: ErrorDetail | undefined): number {
  if (isUnsupportedEncoding(detail)) return 415;
  const limit = detail?.reason === Reason.LIMIT ? detail.limit?.name : undefined;
  return statusByLimit.get(limit ?? "") ?? codeToHttpStatus(code);
}
