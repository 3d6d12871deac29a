/**
 * PUT: creates a stream or a fork, unless it exists as asked.
 *
 * The creation and the first body are two commits. The body is appended only at the stream's first offset, by a
 * producer that is named after it. So a repeated PUT completes an interrupted one, and stores the body once.
 * @module
 */

import { fromBinary } from "@bufbuild/protobuf";
import type { Steps } from "../../../base/steps.ts";
import type { CloseReason } from "../../../model/close-reason.ts";
import { anyBytesType, checkJsonValues, isJsonType, mediaTypeOf } from "../../../model/content-type.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { checkRecords } from "../../../model/records.ts";
import { asThrowawayId } from "../../../model/throwaway-id.ts";
import { closeReasonIn } from "../../../wire/close-reason.ts";
import { AppendResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { type CreatedStream, durableStreams } from "../../service/operations/durable-streams.ts";
import { logService } from "../../service/operations/log-service.ts";
import { authorizeOptions } from "../../service/operations/stream-for-append.ts";
import { bodyOf, type FrontContext, type HttpCall } from "../context.ts";
import { decodeInTurns } from "../in-turns.ts";
import type { WebRequest } from "../web-request.ts";
import { WebResponse } from "../web-response.ts";
import { forkPointIn, forkStream } from "./fork.ts";
import { closeIn, producerIdOf, settingsIn } from "./headers.ts";
import { payloadOf } from "./messages.ts";
import { positionHeaders } from "./reply.ts";

interface End {
  readonly nextOffset: number;
  readonly closeReason: CloseReason | undefined;
}

export async function createStream(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  name: string,
): Promise<WebResponse> {
  const settings = settingsIn(web);
  const forkPoint = forkPointIn(web);
  const close = closeIn(web);
  api.pipeline.authorizeEarly(durableStreams.create, call, name);
  const body = await bodyOf(web, api, call);
  // A request that can't be completed must not leave an empty stream behind.
  const declared =
    settings.contentType && (await decodeInTurns(api, call, checkedPayload(api, body, settings.contentType)));
  if (body.length > 0 || close) await api.pipeline.hold(logService.append, name, call);
  if (close) authorizeOptions(api, name, { close }, call);

  const creation = { name, settings };
  const target = await (forkPoint
    ? forkStream(api, call, creation, forkPoint)
    : api.pipeline.run(durableStreams.create, creation, call));
  const { created, contentType } = target;
  const mayView = api.permissions.allows(call, "view", name);
  const decode = mayView ? checkedPayload : payloadOfHiddenType;
  const payload = declared || (await decodeInTurns(api, call, decode(api, body, contentType)));
  let end: End | undefined = created ? { nextOffset: target.firstOffset, closeReason: undefined } : undefined;
  if (payload.length > 0 || (close && created)) end = await appendFirst(api, call, target, { name, payload, close });
  if (!created && mayView) {
    end = await api.pipeline.run(durableStreams.head, { name }, call);
  }
  if (end !== undefined && !end.closeReason !== !close) throw otherState(name, !close);

  const shownType = mayView ? contentType || anyBytesType : settings.contentType;
  const headers = {
    ...(end && positionHeaders(end.nextOffset, end.closeReason)),
    ...(shownType && { "content-type": shownType }),
    ...(created && { location: web.location }),
  };
  return new WebResponse(created ? 201 : 200, headers);
}

function* checkedPayload({ limits }: FrontContext, body: Uint8Array, contentType: string): Steps<Uint8Array> {
  const payload = yield* payloadOf(body, mediaTypeOf(contentType), limits);
  const isJson = isJsonType(contentType);
  if (payload.length > 0) checkRecords(payload, limits, "body", isJson);
  if (isJson) yield* checkJsonValues(payload, "body");
  return payload;
}

/** The type may come from the defaults of a prefix, and the cause of a rejection would reveal it. */
function* payloadOfHiddenType(api: FrontContext, body: Uint8Array, contentType: string): Steps<Uint8Array> {
  try {
    return yield* checkedPayload(api, body, contentType);
  } catch (error) {
    if (!(error instanceof TailraceError)) throw error;
    throw invalidField("body", "the stream doesn't accept it", "Send it with its Content-Type to learn why");
  }
}

/** Undefined if the stream existed with other content, which a PUT leaves alone. */
async function appendFirst(
  api: FrontContext,
  call: HttpCall,
  { streamId, created, firstOffset }: CreatedStream,
  {
    name,
    payload,
    close,
  }: { readonly name: string; readonly payload: Uint8Array; readonly close: CloseReason | undefined },
): Promise<End | undefined> {
  const producer = { id: asThrowawayId(producerIdOf(payload)), epoch: 0, sequence: 0 };
  const options = { field: "body", producer, expectedOffset: firstOffset, ...(close && { close }) };
  try {
    const command = { stream: name, streamId, payload, options, isRefusedElsewhere: false };
    const receipt = fromBinary(AppendResponseSchema, await api.pipeline.run(logService.append, command, call));
    return { nextOffset: Number(receipt.nextOffset), closeReason: closeReasonIn(receipt) };
  } catch (error) {
    if (!created && error instanceof TailraceError && error.code === "failed_precondition") return undefined;
    throw error;
  }
}

function otherState(name: string, isClosed: boolean): TailraceError {
  const words = {
    what: `Cannot create stream "${name}"`,
    why: `it exists, and is ${isClosed ? "closed" : "open"}`,
    todo: isClosed ? "Choose another name, or delete it first" : "To close it, POST with Stream-Closed: true",
  };
  return new TailraceError("stream_exists", words, { stream: name });
}
