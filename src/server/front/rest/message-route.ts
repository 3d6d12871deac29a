/**
 * Serves the REST routes that operations declare. The path and the query set fields of the request, and the response is
 * the RPC's response as JSON.
 * @module
 */

import { create, type DescField, type Message, ScalarType, toJsonString } from "@bufbuild/protobuf";
import { assert, present } from "../../../base/assert.ts";
import { invalidField } from "../../../model/errors.ts";
import type { RestRoute, RpcOperation } from "../../service/operation.ts";
import { clientOperations } from "../../service/operations/all.ts";
import { noStore } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import type { WebRequest } from "../web-request.ts";
import { bigintOf, conditionalQuery, numberOf, oneOf, type Query, queryOf } from "./query.ts";
import { allFields, json, restPrefix, streamOf } from "./request.ts";

export type MessageRoute = RpcOperation & { readonly rest: RestRoute<never> };

export const messageRoutes = clientOperations.filter((each): each is MessageRoute => each.rest !== undefined);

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
  const names = Object.keys(rest.query);
  const query = isOnStream && route.isChange ? conditionalQuery(web, names) : queryOf(web, names);
  for (const [name, { field, ifMissing }] of Object.entries(rest.query)) {
    if (query.has(name)) fields[field] = parameterValue(query, name, fieldOf(route, field));
    else if (ifMissing !== undefined) throw invalidField(name, "it is missing", ifMissing);
  }
  const response = await api.pipeline.run(route, create(method.input, fields) as never, call);
  return json(toJsonString(method.output, response as Message, allFields), { "cache-control": noStore });
}

export function fieldOf({ method }: MessageRoute, name: string): DescField {
  return present(method.input.field[name], "a parameter sets a field of the request");
}

function parameterValue(query: Query, name: string, { scalar }: DescField): unknown {
  if (scalar === ScalarType.UINT64) return bigintOf(query, name);
  if (scalar === ScalarType.UINT32) return numberOf(query, name);
  if (scalar === ScalarType.BOOL) return oneOf(query, name, { false: false, true: true });
  assert(scalar === ScalarType.STRING, "a parameter is a text, a boolean or an unsigned number");
  return query.get(name);
}
