/**
 * The one table that says whether a call may be sent more than once. The network may deliver the first try long after a
 * later one has succeeded. So a change is sent again only if it names what it changes, and its late try can do nothing.
 * @module
 */
import { stampHeader } from "../../model/stamp.ts";

/** Each way includes those before it. */
export const Way = {
  /** Sent again only if it has reached no node. */
  once: 0,
  /** Sent again after a try whose outcome is unknown. */
  repeat: 1,
  /** Also sent again to the same address while a try is open. */
  race: 2,
  /** Also sent to another node while a try is open, so its response must mean the same on each node. */
  move: 3,
} as const;
export type Way = (typeof Way)[keyof typeof Way];

/** What makes a late try harmless. A request that lacks it is sent once. */
export type Guard = "streamId" | "stamp" | "producer";

const { once, repeat, race, move } = Way;

/** By the name of the RPC. Reads need no guard, nor do the calls on a lease, which name it by its id. */
export const repeats: Readonly<Record<string, readonly [Way, ...Guard[]]>> = {
  // LogService. A close without a stream's id needs a stamp too: see `guardsOf`.
  Append: [move, "producer"],
  // The batches of these two are sent again by new calls, with their producers.
  AppendStream: [once],
  AppendMany: [once],
  Read: [move],
  Tail: [move],
  Fence: [repeat, "stamp"],
  // StreamService
  CreateStream: [move, "stamp"],
  ForkStream: [race, "stamp"],
  UpdateStream: [once],
  GetStream: [move],
  ListStreams: [move],
  Watch: [race],
  DeleteStream: [repeat, "streamId"],
  // rule repeated-trim-needs-id
  TrimStream: [race, "streamId", "stamp"],
  SetSnapshot: [race, "streamId", "stamp"],
  GetSnapshot: [move],
  CloseStream: [move, "streamId"],
  // Like a read, it stores nothing, and counts as a use of the stream.
  KeepAlive: [move],
  // After a failure, each writer retries its own KeepAlive. Those retries may share a new KeepAliveMany.
  KeepAliveMany: [once],
  ResumeRetention: [once],
  SetDefaults: [once],
  ListDefaults: [race],
  // rule quota-is-sent-once
  SetQuota: [once],
  ListQuotas: [race],
  ListQuotaUsage: [race],
  GetQuotaUsage: [move],
  ReadLog: [race],
  ListIdleLogs: [race],
  // ConsumerService
  CommitCursor: [race, "stamp"],
  SetCursor: [repeat, "stamp"],
  GetCursor: [race],
  ListCursors: [race],
  DeleteCursor: [once, "stamp"],
  // A worker undoes a failed call, and makes a new one.
  ReceiveRecords: [once, "stamp"],
  AcknowledgeRecords: [move],
  ReleaseRecords: [repeat],
  ExtendLease: [race],
  SetGroup: [repeat, "stamp"],
  GetGroup: [race],
  ListGroups: [race],
  DeleteGroup: [once, "stamp"],
  // PushService
  SetSubscription: [once],
  GetSubscription: [race],
  ListSubscriptions: [race],
  PauseSubscription: [repeat, "stamp"],
  ResumeSubscription: [repeat, "stamp"],
  RotateSecret: [once],
  ReplaySubscription: [once],
  DeleteSubscription: [once, "stamp"],
  // AccessService
  GetPolicy: [race],
  SetPolicy: [once],
  CheckAccess: [race],
  CreateToken: [once],
  ListTokens: [race],
  RevokeToken: [once],
  GetCaller: [race],
  // ClusterService
  GetServers: [race],
  WatchServers: [race],
  AddVoter: [once],
  RemoveVoter: [once],
  TransferLeadership: [once],
  RecoverStreams: [once],
  FinalizeUpgrade: [once],
  // ArchiveService
  GetArchiveStatus: [race],
  ListArchivedStreams: [race],
  CheckArchive: [repeat],
  AdoptArchive: [once],
  ListStrandedObjects: [repeat],
  ReadStrandedObject: [race],
  // DebugService
  GetActivity: [race],
  GetNodeReports: [race],
  GetDiagnostics: [race],
  GetLogLevel: [race],
  SetLogLevel: [once],
  GetRecentLog: [race],
  Profile: [once],
};

/** One try of a call. */
export interface Try {
  readonly method: string;
  readonly input: object;
  readonly header?: HeadersInit | undefined;
}

interface Fields {
  readonly streamId?: bigint;
  readonly producer?: object;
  readonly close?: boolean;
  readonly batch?: Uint8Array;
  readonly records?: readonly object[];
}

/** Whether a call may be sent again in this way. */
export function may(way: Way, call: Try): boolean {
  const has = (guard: Guard) =>
    guard === "stamp" ? new Headers(call.header).has(stampHeader) : (call.input as Fields)[guard] !== undefined;
  return (repeats[call.method]?.[0] ?? once) >= way && guardsOf(call).every(has);
}

export function guardsOf({ method, input }: Try): readonly Guard[] {
  const [, ...guards] = repeats[method] ?? [];
  const { close, streamId, batch, records }: Fields = input;
  if (!close) return guards;
  // Without records, there is nothing to store twice.
  // rule repeated-close-needs-guard
  return [streamId ? "streamId" : "stamp", ...(batch?.length || records?.length ? guards : [])];
}
