/**
 * POST: appends a body as one batch, closes the stream, or does both.
 * @module
 */

import { fromBinary } from "@bufbuild/protobuf";
import { mediaTypeOf } from "../../../model/content-type.ts";
import { invalidField } from "../../../model/errors.ts";
import { appendedRange } from "../../../wire/append-response.ts";
import { closeReasonIn } from "../../../wire/close-reason.ts";
import { AppendResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { logService } from "../../service/operations/log-service.ts";
import { bodyOf, type FrontContext, type HttpCall } from "../context.ts";
import { decodeInTurns } from "../in-turns.ts";
import type { WebRequest } from "../web-request.ts";
import { WebResponse } from "../web-response.ts";
import { appendOptionsIn } from "./headers.ts";
import { payloadOf } from "./messages.ts";
import { closeHeaders, type HeaderFields, positionHeaders } from "./reply.ts";

export async function appendBody(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  stream: string,
): Promise<WebResponse> {
  const options = appendOptionsIn(web);
  api.pipeline.authorizeEarly(logService.append, call, stream);
  const body = await bodyOf(web, api, call);
  const isBareClose = body.length === 0 && options.close !== undefined;
  const mediaType = isBareClose ? undefined : declaredType(web);
  const payload =
    mediaType === undefined ? body : await decodeInTurns(api, call, payloadOf(body, mediaType, api.limits));
  if (payload.length === 0 && !isBareClose) {
    const hint = "Send at least one message. To only close the stream, send Stream-Closed: true without a body";
    throw invalidField("body", body.length === 0 ? "it is empty" : "it is an empty array", hint);
  }
  const command = { stream, mediaType, payload, options, mustExist: true, isRefusedElsewhere: false } as const;
  const receipt = await api.pipeline.run(logService.append, command, call);
  const { nextOffset = 0, duplicate } = appendedRange(receipt);
  const { producer } = options;
  const headers = duplicate ? duplicateHeaders(receipt) : positionHeaders(nextOffset, options.close);
  if (producer !== undefined) {
    headers["producer-epoch"] = String(producer.epoch);
    headers["producer-seq"] ??= String(producer.sequence);
  }
  // Only for a producer, the status tells new records from a duplicate.
  return new WebResponse(producer === undefined || duplicate || isBareClose ? 204 : 200, headers);
}

function declaredType(web: WebRequest): string {
  const contentType = web.header("content-type");
  if (contentType) return mediaTypeOf(contentType);
  throw invalidField("Content-Type", "it is missing", "Send the content type that the stream was created with");
}

/** The offset of an older batch is left out: it is below one that its producer may have seen. */
function duplicateHeaders(receipt: Uint8Array): HeaderFields {
  const response = fromBinary(AppendResponseSchema, receipt);
  const { nextOffset, lastSequence } = response;
  const reason = closeReasonIn(response);
  if (lastSequence === undefined && nextOffset !== undefined) return positionHeaders(Number(nextOffset), reason);
  return {
    ...(reason && closeHeaders(reason)),
    ...(lastSequence !== undefined && { "producer-seq": String(lastSequence) }),
  };
}
