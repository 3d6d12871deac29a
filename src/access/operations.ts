/**
 * The operations that a policy can allow, and the operation that each RPC, REST route and page requires. docs/access.md
 * has the same table.
 * @module
 */

/** Operations on a stream. */
export const streamOperations = ["append", "view", "read", "create", "configure", "delete"] as const;
/** Operations on the whole cluster. */
export const clusterOperations = ["observe", "administer"] as const;

export type StreamOperation = (typeof streamOperations)[number];
export type ClusterOperation = (typeof clusterOperations)[number];
export type Operation = StreamOperation | ClusterOperation;

export const operations: readonly Operation[] = [...streamOperations, ...clusterOperations];

/** Operations that change no stream. */
export const readingOperations: readonly Operation[] = ["view", "read", "observe"];

/** The operations that a grant of `operation` allows: `read` is `view` plus the use of cursors and groups. */
export function includedIn(operation: Operation): readonly Operation[] {
  return operation === "read" ? ["read", "view"] : [operation];
}

export function isClusterOperation(operation: Operation): operation is ClusterOperation {
  return (clusterOperations as readonly Operation[]).includes(operation);
}

/**
 * The permission that a caller needs. `field` is the path of the protobuf field that names the stream. For a repeated
 * field, the caller needs the permission for each stream.
 */
export type Requirement =
  | { readonly of: "cluster"; readonly operation: ClusterOperation }
  | { readonly of: "request"; readonly operation: StreamOperation; readonly field: string }
  /** The response omits the streams on which the caller may not perform the operation. */
  | { readonly of: "response"; readonly operation: StreamOperation; readonly field: string }
  /** Allowed for every authenticated caller, but only on its own resources. */
  | { readonly of: "caller" };

/**
 * The requirement of each RPC, by its path. An append that creates its stream also needs `create`. In an AppendStream,
 * an empty `stream` means the stream of the previous request.
 */
export const rpcRequirements: ReadonlyMap<string, Requirement> = new Map<string, Requirement>([
  ["/tailrace.v1.LogService/Append", { of: "request", operation: "append", field: "stream" }],
  ["/tailrace.v1.LogService/AppendStream", { of: "request", operation: "append", field: "stream" }],
  ["/tailrace.v1.LogService/Read", { of: "request", operation: "view", field: "stream" }],
  ["/tailrace.v1.LogService/Tail", { of: "request", operation: "view", field: "streams.stream" }],
  ["/tailrace.v1.LogService/Fence", { of: "request", operation: "append", field: "stream" }],
  ["/tailrace.v1.StreamService/CreateStream", { of: "request", operation: "create", field: "name" }],
  ["/tailrace.v1.StreamService/UpdateStream", { of: "request", operation: "configure", field: "name" }],
  ["/tailrace.v1.StreamService/GetStream", { of: "request", operation: "view", field: "name" }],
  ["/tailrace.v1.StreamService/ListStreams", { of: "response", operation: "view", field: "streams.name" }],
  ["/tailrace.v1.StreamService/Watch", { of: "response", operation: "view", field: "changes.name" }],
  ["/tailrace.v1.StreamService/DeleteStream", { of: "request", operation: "delete", field: "name" }],
  ["/tailrace.v1.StreamService/TrimStream", { of: "request", operation: "delete", field: "name" }],
  ["/tailrace.v1.StreamService/ReadLog", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.ConsumerService/CommitCursor", { of: "request", operation: "read", field: "stream" }],
  ["/tailrace.v1.ConsumerService/SetCursor", { of: "request", operation: "configure", field: "stream" }],
  ["/tailrace.v1.ConsumerService/GetCursor", { of: "request", operation: "read", field: "stream" }],
  ["/tailrace.v1.ConsumerService/ListCursors", { of: "response", operation: "read", field: "cursors.stream" }],
  ["/tailrace.v1.ConsumerService/DeleteCursor", { of: "request", operation: "configure", field: "stream" }],
  ["/tailrace.v1.ConsumerService/ReceiveRecords", { of: "request", operation: "read", field: "stream" }],
  ["/tailrace.v1.ConsumerService/AcknowledgeRecords", { of: "request", operation: "read", field: "stream" }],
  ["/tailrace.v1.ConsumerService/ReleaseRecords", { of: "request", operation: "read", field: "stream" }],
  ["/tailrace.v1.ConsumerService/ExtendLease", { of: "request", operation: "read", field: "stream" }],
  ["/tailrace.v1.ConsumerService/SetGroup", { of: "request", operation: "configure", field: "stream" }],
  ["/tailrace.v1.ConsumerService/GetGroup", { of: "request", operation: "read", field: "stream" }],
  ["/tailrace.v1.ConsumerService/ListGroups", { of: "response", operation: "read", field: "groups.stream" }],
  ["/tailrace.v1.ConsumerService/DeleteGroup", { of: "request", operation: "configure", field: "stream" }],
  ["/tailrace.v1.ClusterService/GetServers", { of: "cluster", operation: "observe" }],
  ["/tailrace.v1.ClusterService/WatchServers", { of: "cluster", operation: "observe" }],
  ["/tailrace.v1.ClusterService/AddVoter", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.ClusterService/RemoveVoter", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.ClusterService/TransferLeadership", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.ClusterService/RecoverStreams", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.DebugService/GetActivity", { of: "cluster", operation: "observe" }],
  ["/tailrace.v1.DebugService/GetDiagnostics", { of: "cluster", operation: "observe" }],
  ["/tailrace.v1.DebugService/GetLogLevel", { of: "cluster", operation: "observe" }],
  ["/tailrace.v1.DebugService/SetLogLevel", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.DebugService/GetRecentLog", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.DebugService/Profile", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.AccessService/GetPolicy", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.AccessService/SetPolicy", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.AccessService/CheckAccess", { of: "cluster", operation: "administer" }],
  ["/tailrace.v1.AccessService/CreateToken", { of: "caller" }],
  ["/tailrace.v1.AccessService/ListTokens", { of: "caller" }],
  ["/tailrace.v1.AccessService/RevokeToken", { of: "caller" }],
]);

/** The RPC that each REST route stands for, by the route's name in metrics. */
export const restRpcs: ReadonlyMap<string, string> = new Map([
  ["rest/append", "/tailrace.v1.LogService/Append"],
  ["rest/read", "/tailrace.v1.LogService/Read"],
  ["rest/follow", "/tailrace.v1.LogService/Tail"],
  ["rest/create_stream", "/tailrace.v1.StreamService/CreateStream"],
  ["rest/delete_stream", "/tailrace.v1.StreamService/DeleteStream"],
  ["rest/trim_stream", "/tailrace.v1.StreamService/TrimStream"],
  ["rest/list_streams", "/tailrace.v1.StreamService/ListStreams"],
  ["rest/get_stream", "/tailrace.v1.StreamService/GetStream"],
  ["rest/update_stream", "/tailrace.v1.StreamService/UpdateStream"],
  ["rest/get_servers", "/tailrace.v1.ClusterService/GetServers"],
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
