/**
 * Cluster status over plain HTTP, for curl and for programs without protobuf:
 *
 *     GET /v1/cluster?names_max=      200 with a GetServersResponse as JSON
 * @module
 */
import { create, toJsonString } from "@bufbuild/protobuf";
import { GetServersRequestSchema, GetServersResponseSchema } from "../../../wire/gen/tailrace/v1/cluster_pb.ts";
import type { RequestContext } from "../../api/app.ts";
import { noStore } from "../caching.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { getServers } from "../../service/operations/cluster.ts";
import { numberOf, queryOf } from "./query.ts";
import { allFields, json } from "./request.ts";

/** Returns the status of all nodes. */
export async function getCluster(c: RequestContext, api: ApiContext, call: Call): Promise<Response> {
  const namesMax = numberOf(queryOf(c, ["names_max"]), "names_max");
  const answer = await getServers(api, create(GetServersRequestSchema, { namesMax }), call);
  return json(toJsonString(GetServersResponseSchema, answer, allFields), { "cache-control": noStore });
}
