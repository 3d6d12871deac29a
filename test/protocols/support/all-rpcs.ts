/**
 * All RPCs of the API port, found by their descriptors.
 * @module
 */

import * as fs from "node:fs";
import type { DescFile, DescMethod, JsonObject, JsonValue } from "@bufbuild/protobuf";
import type { ClusterOperation, StreamOperation } from "../../../src/access/operations.ts";
import { clientOperations } from "../../../src/server/service/operations/all.ts";

const generated = new URL("../../../src/wire/gen/tailrace/v1/", import.meta.url);
const modules = await Promise.all(
  fs.readdirSync(generated).map((name) => import(new URL(name, generated).href) as Promise<Record<string, unknown>>),
);

/** By their paths. */
export const allRpcs: ReadonlyMap<string, DescMethod> = new Map(
  modules
    .flatMap((exported) => Object.values(exported))
    .filter(isFile)
    .flatMap((file) => file.services)
    .flatMap((service) => service.methods)
    .map((method) => [`/${method.parent.typeName}/${method.name}`, method]),
);

/** The permission that each RPC declares, by its path. */
export const rpcRequirements = new Map(
  clientOperations.map(({ method, needs }) => [`/${method.parent.typeName}/${method.name}`, needs as Requirement]),
);

type Requirement =
  | { readonly of: "cluster"; readonly operation: ClusterOperation; readonly also?: undefined }
  | {
      readonly of: "request" | "response";
      readonly operation: StreamOperation;
      readonly field: string;
      readonly also?: readonly { readonly operation: StreamOperation }[];
    }
  | {
      readonly of: "subscription" | "parts";
      readonly operation: StreamOperation;
      readonly also?: readonly { readonly operation: StreamOperation }[];
    }
  | { readonly of: "caller" | "identity"; readonly operation?: undefined };

/** The RPC that each REST route stands for, by the route's name in metrics. */
export const restRpcs: ReadonlyMap<string, string> = new Map([
  ["rest/append", "/tailrace.v1.LogService/Append"],
  ["rest/read", "/tailrace.v1.LogService/Read"],
  ["rest/follow", "/tailrace.v1.LogService/Tail"],
  ["rest/create_stream", "/tailrace.v1.StreamService/CreateStream"],
  ["rest/fork_stream", "/tailrace.v1.StreamService/ForkStream"],
  ["rest/delete_stream", "/tailrace.v1.StreamService/DeleteStream"],
  ["rest/trim_stream", "/tailrace.v1.StreamService/TrimStream"],
  ["rest/set_snapshot", "/tailrace.v1.StreamService/SetSnapshot"],
  ["rest/get_snapshot", "/tailrace.v1.StreamService/GetSnapshot"],
  ["rest/keep_alive", "/tailrace.v1.StreamService/KeepAlive"],
  ["rest/list_streams", "/tailrace.v1.StreamService/ListStreams"],
  ["rest/get_stream", "/tailrace.v1.StreamService/GetStream"],
  ["rest/update_stream", "/tailrace.v1.StreamService/UpdateStream"],
  ["rest/set_defaults", "/tailrace.v1.StreamService/SetDefaults"],
  ["rest/list_defaults", "/tailrace.v1.StreamService/ListDefaults"],
  ["rest/get_servers", "/tailrace.v1.ClusterService/GetServers"],
  ["rest/set_subscription", "/tailrace.v1.PushService/SetSubscription"],
  ["rest/get_subscription", "/tailrace.v1.PushService/GetSubscription"],
  ["rest/list_subscriptions", "/tailrace.v1.PushService/ListSubscriptions"],
  ["rest/pause_subscription", "/tailrace.v1.PushService/PauseSubscription"],
  ["rest/resume_subscription", "/tailrace.v1.PushService/ResumeSubscription"],
  ["rest/rotate_secret", "/tailrace.v1.PushService/RotateSecret"],
  ["rest/replay_subscription", "/tailrace.v1.PushService/ReplaySubscription"],
  ["rest/delete_subscription", "/tailrace.v1.PushService/DeleteSubscription"],
]);

/**
 * The operation that each HTTP page requires. A page marked `everybody` needs no credential. Such pages exist for
 * health probes, which can't authenticate and get only the status code.
 */
export const pageOperations: ReadonlyMap<string, ClusterOperation | "everybody"> = new Map([
  ["/", "observe"],
  ["/version", "observe"],
  ["/metrics", "observe"],
  ["/openapi.json", "everybody"],
  ["/healthz", "everybody"],
  ["/readyz", "everybody"],
]);

/** The smallest request that names `stream` where the RPC expects it. */
export function requestOn(rpc: string, stream: string): JsonObject {
  const requirement = rpcRequirements.get(rpc);
  if (requirement?.of === "parts")
    return rpc.endsWith("/AppendMany") ? { appends: [{ stream }] } : { keepAlives: [{ name: stream }] };
  if (requirement?.of !== "request") return {};
  const names = requirement.field.split(".");
  let message = allRpcs.get(rpc)?.input;
  const fields = names.map((name) => {
    const field = message?.fields.find((each) => each.name === name);
    message = field?.message;
    return { name, isList: field?.fieldKind === "list" };
  });
  const request = fields.reduceRight<JsonValue>(
    (value, { name, isList }) => ({ [name]: isList ? [value] : value }),
    stream,
  );
  // The condition fails, so the stream stays open for the next calls of a test.
  const condition = rpc.endsWith("/CloseStream") && { expectedOffset: "1000000" };
  return { ...(request as JsonObject), ...condition, ...(rpc.endsWith("/ForkStream") && { source: stream }) };
}

function isFile(value: unknown): value is DescFile {
  return typeof value === "object" && value !== null && "kind" in value && value.kind === "file";
}
