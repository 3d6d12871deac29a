/**
 * Serves the REST routes that operations declare. The path, the query and the body set fields of the request.
 * @module
 */

import { create, type DescEnum, type DescField, type Message, ScalarType, toJson } from "@bufbuild/protobuf";
import { assert, present } from "../../../base/assert.ts";
import type { Steps } from "../../../base/steps.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { decodeJson } from "../../../protocol/json-steps.ts";
import type { ListStreamsResponse } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { RestRoute, RpcOperation } from "../../service/operation.ts";
import { clientOperations } from "../../service/operations/all.ts";
import { noStore } from "../caching.ts";
import { bodyOf, type FrontContext, type HttpCall } from "../context.ts";
import { decodeInTurns } from "../in-turns.ts";
import { restPrefix, unescapedName } from "../paths.ts";
import type { WebRequest } from "../web-request.ts";
import { json } from "../web-response.ts";
import { bigintOf, conditionalQuery, numberOf, oneOf, type Query, queryOf } from "./query.ts";
import { allFields, streamOf } from "./request.ts";
import { pageResponse, type StreamResult, settingsIn, streamResponse } from "./streams.ts";

export type MessageRoute = RpcOperation & { readonly rest: RestRoute<never> };

export const messageRoutes = clientOperations.flatMap((operation) =>
  [operation.rest ?? []].flat().map((rest): MessageRoute => ({ ...operation, rest })),
);

export async function serveMessage(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  route: MessageRoute,
): Promise<Response> {
  const { method, needs, rest } = route;
  const fields: Record<string, unknown> = {};
  const isOnStream = needs.of === "request" && rest.path.startsWith(restPrefix);
  if (isOnStream) fields[needs.field] = streamOf(web);
  else if (rest.path.includes("{name}")) {
    const segment = web.path.split("/")[rest.path.split("/").indexOf("{name}")];
    fields["name"] = unescapedName(segment ?? "", "name");
  }
  const names = Object.keys(rest.query);
  const query = isOnStream && names.includes("stream_id") ? conditionalQuery(web, names) : queryOf(web, names);
  if (isOnStream && rest.body) api.pipeline.authorizeEarly(route, call, streamOf(web));
  for (const [name, { field, ifMissing, rejectsEmpty }] of Object.entries(rest.query)) {
    if (rejectsEmpty ? query.get(name) : query.has(name))
      fields[field] = parameterValue(query, name, fieldOf(route, field));
    else if (ifMissing) throw invalidField(name, rejectsEmpty ? "it is missing or empty" : "it is missing", ifMissing);
  }
  const request = rest.body
    ? await decodeInTurns(api, call, requestIn(await bodyOf(web, api, call), route, fields))
    : create(method.input, fields);
  const response = await api.pipeline.run(route, request as never, call);
  if (rest.response === "stream") return streamResponse(response as StreamResult);
  if (rest.response === "page of streams") return pageResponse(response as ListStreamsResponse, query);
  return json(JSON.stringify(toJson(method.output, response as Message, allFields), withoutLastToken), {
    "cache-control": noStore,
  });
}

/** Clients may take the mere presence of `nextPageToken` as a sign that there are more pages. */
function withoutLastToken(key: string, value: unknown): unknown {
  return key === "nextPageToken" && value === "" ? undefined : value;
}

/** @param inUrl The fields that the path and the query have set. The body may repeat them. */
function* requestIn(body: Uint8Array, { method, rest }: MessageRoute, inUrl: Record<string, unknown>): Steps<Message> {
  const schema = method.input;
  if (body.length === 0 && rest.body !== "settings") return create(schema, inUrl);
  if (rest.body !== "request") return create(schema, { ...inUrl, settings: yield* settingsIn(body) });
  let message: Message & Record<string, unknown>;
  try {
    message = yield* decodeJson(schema, body);
  } catch (error) {
    if (error instanceof TailraceError || !(error instanceof Error)) throw error;
    throw invalidField("body", error.message.slice(0, 200), `Send a ${schema.typeName} as JSON`);
  }
  for (const [name, value] of Object.entries(inUrl)) {
    if (message[name] && message[name] !== value) {
      throw invalidField(name, "it differs between the URL and the body", "Leave it out of the body");
    }
  }
  return Object.assign(message, inUrl);
}

export function fieldOf({ method }: MessageRoute, name: string): DescField {
  return present(method.input.field[name], "a parameter sets a field of the request");
}

/** The values of an enum as a query spells them: `newest` for STREAM_ORDER_NEWEST. */
export function wordsOf({ values }: DescEnum): Record<string, number> {
  const specified = values.filter(({ number }) => number !== 0);
  return Object.fromEntries(specified.map(({ localName, number }) => [localName.toLowerCase(), number]));
}

function parameterValue(query: Query, name: string, { scalar, enum: choices }: DescField): unknown {
  if (choices !== undefined) return oneOf(query, name, wordsOf(choices));
  if (scalar === ScalarType.UINT64) return bigintOf(query, name);
  if (scalar === ScalarType.UINT32) return numberOf(query, name);
  if (scalar === ScalarType.BOOL) return oneOf(query, name, { false: false, true: true });
  assert(scalar === ScalarType.STRING, "a parameter is a text, a boolean or an unsigned number");
  return query.get(name);
}
