/**
 * The rows of the matrix: at least one request for each operation. The owner sends them in this order.
 * @module
 */
import type { JsonObject } from "@bufbuild/protobuf";
import type { Operation } from "../../../../src/access/operations.ts";
import { mark } from "./fronts.ts";
import { type Scene, subjectOf, type View } from "./scene.ts";

export type Case = readonly [rpc: string, needs: Operation | undefined, request: JsonObject, expected?: Expected];

export interface Expected {
  /** The owner's call changes this view. */
  readonly changes?: View;
  /** Matches the owner's response. */
  readonly shows?: RegExp;
  /** The operation itself may reject the owner's request with this error, because the cluster has nothing to act on. */
  readonly mayFail?: RegExp;
  /** The code that other callers may get instead of a denial, as if the owner's things didn't exist. */
  readonly hiddenAs?: string;
}

export const marked = new RegExp(`${mark}|${btoa(mark)}`);
const reads = { shows: marked };
const lists = { shows: marked, hiddenAs: "ok" };
const start = { offset: 0 };

/** @param own A prefix on which the caller has all rights. Requests with two streams take the other one from there. */
export function userCases(scene: Scene, own: string): Case[] {
  const { id, chats, chat: stream, chat: name, hook, leaseId, tokenId } = scene;
  const notes = `${own}notes`;
  const records = [{ value: btoa("hello") }];
  const cursor = { stream, cursor: "reader" };
  const group = { stream, group: "workers" };
  const lease = { ...group, leaseId };
  const dead = { deadLetterStream: stream };
  const tail = (...streams: string[]) => ({ streams: streams.map((each) => ({ stream: each, start, endOffset: 1 })) });
  const keepsLease = { shows: /^(?!.*lostOffsets)/ };
  const subscribes = { changes: "subscriptions" } as const;
  return [
    ["Read", "view", { stream, start }, reads],
    ["Tail", "view", tail(stream), reads],
    ["Tail", "view", tail(notes, stream), reads],
    ["GetStream", "view", { name }, reads],
    ["ListStreams", "view", { prefix: chats }, lists],
    ["ListStreams", "view", {}, lists],
    ["ListStreams", "view", { prefix: scene.home, fold: true }, { shows: /chats/, hiddenAs: "ok" }],
    ["ListStreams", "view", { order: "STREAM_ORDER_NEWEST" }, lists],
    ["ListStreams", "view", { prefix: chats, previewBytes: 100 }, { shows: /"preview"/, hiddenAs: "ok" }],
    ["GetQuotaUsage", "view", { prefix: chats }, { shows: /"streams":"2"/, hiddenAs: "ok" }],
    ["Watch", "view", {}, lists],
    ["Append", "contribute", { stream, records }, { changes: "chat" }],
    ["Append", "create", { stream: `${chats}first`, records }, { changes: "streams" }],
    ["AppendMany", "contribute", { appends: [{ stream, records }] }, { changes: "chat" }],
    ["AppendStream", "contribute", { stream, records }, { changes: "chat" }],
    ["CreateStream", "create", { name: `${chats}new` }, { changes: "streams" }],
    ["ForkStream", "read", { name: `${own}fork`, source: stream }, { changes: "streams" }],
    ["ForkStream", "create", { name: `${chats}fork`, source: notes }, { changes: "streams" }],
    ["UpdateStream", "configure", { name, settings: { retentionAgeS: 9_000 } }, { changes: "chat" }],

    ["GetCursor", "read", cursor, { shows: /"offset":"1"/ }],
    ["ListCursors", "read", {}, lists],
    ["ListCursors", "read", { stream }, lists],
    ["CommitCursor", "read", { ...cursor, offset: 2 }, { changes: "cursors" }],
    ["SetCursor", "configure", { ...cursor, offset: 3 }, { changes: "cursors" }],
    ["DeleteCursor", "configure", cursor, { changes: "cursors" }],
    ["GetGroup", "read", group, { shows: /"open":2/ }],
    ["ListGroups", "read", {}, { shows: /workers/, hiddenAs: "ok" }],
    ["ListGroups", "read", { stream }, { shows: /workers/, hiddenAs: "ok" }],
    ["ReceiveRecords", "read", group, { ...reads, changes: "groups" }],
    ["ExtendLease", "read", { ...lease, offsets: [0], leaseMs: 600_000 }, keepsLease],
    ["AcknowledgeRecords", "read", { ...lease, offsets: [0] }, { changes: "groups" }],
    ["ReleaseRecords", "read", { ...lease, offsets: [1] }, keepsLease],
    ["SetGroup", "configure", { ...group, leaseMs: 500_000 }, { changes: "groups" }],
    ["SetGroup", "append", { stream: notes, group: "own", ...dead }, { changes: "groups" }],
    ["DeleteGroup", "configure", group, { changes: "groups" }],

    ["GetSubscription", "read", { name: id }, reads],
    ["ListSubscriptions", "read", {}, lists],
    ["SetSubscription", "read", { name: `${id}-new`, streams: `${chats}hooks/*`, ...hook }, subscribes],
    ["SetSubscription", "append", { name: `${id}-dead`, streams: `${own}hooks/*`, ...hook, ...dead }, subscribes],
    ["SetSubscription", "configure", { name: id, batch: 7 }, subscribes],
    ["PauseSubscription", "configure", { name: id }, subscribes],
    ["ResumeSubscription", "configure", { name: id }, subscribes],
    ["RotateSecret", "configure", { name: id }, subscribes],
    ["ReplaySubscription", "configure", { name: id, from: hook.from }, reads],
    ["DeleteSubscription", "configure", { name: id }, subscribes],

    ["GetCaller", undefined, {}, { shows: new RegExp(scene.home), hiddenAs: "ok" }],
    ["CreateToken", "view", { allow: ["view"], streams: [stream] }, { changes: "tokens" }],
    ["ListTokens", "view", {}, lists],
    ["RevokeToken", "view", { id: tokenId }, { changes: "tokens", hiddenAs: "invalid_argument" }],

    ["KeepAlive", "contribute", { name }, { shows: /streamId/ }],
    ["KeepAliveMany", "contribute", { keepAlives: [{ name }] }, { shows: /streamId/ }],
    ["SetSnapshot", "configure", { name, offset: 2, value: btoa("state") }, { changes: "chat" }],
    ["GetSnapshot", "view", { name }, { shows: /state|c3RhdGU/ }],
    ["TrimStream", "delete", { name, logStart: 1 }, { changes: "chat" }],
    ["Fence", "append", { stream, token: btoa("mine") }, { changes: "chat" }],
    ["CloseStream", "append", { name, fence: btoa("mine") }, { changes: "chat" }],
    ["DeleteStream", "delete", { name }, { changes: "streams" }],
  ];
}

/** The owner of these operations is an operator. */
export function clusterCases({ chats, home, sub }: Scene, policy: JsonObject): Case[] {
  const name = `${home}open/notes`;

  const ofCluster = { mayFail: /standalone/ };
  return [
    ["GetServers", "observe", {}, { shows: /apiUrl/ }],
    ["WatchServers", "observe", {}, { shows: /apiUrl/ }],
    ["GetActivity", "observe", {}, { shows: /uptimeMs/ }],
    ["GetNodeReports", "observe", {}, { shows: /uptimeMs/ }],
    ["GetDiagnostics", "observe", {}],
    ["GetLogLevel", "observe", {}, { shows: /level/ }],
    ["GetArchiveStatus", "observe", {}, { shows: /nodeId/ }],
    ["ListDefaults", "observe", {}],
    ["SetDefaults", "administer", { prefix: chats, settings: { retentionAgeS: 9_000 } }, { changes: "defaults" }],
    ["SetQuota", "administer", { quota: { prefix: chats, maxStreams: 50 } }, { changes: "quotas" }],
    ["ListQuotas", "observe", {}, { shows: /maxStreams/ }],
    ["ListQuotaUsage", "observe", {}, { shows: /chats/ }],
    ["ReadLog", "administer", { name }, { shows: /digest/ }],
    ["ListIdleLogs", "administer", { streamIds: [1] }],
    ["GetPolicy", "administer", {}, { shows: /rules/ }],
    ["SetPolicy", "administer", policy, { changes: "policy" }],
    [
      "CheckAccess",
      "administer",
      { subject: subjectOf(sub), operation: "view", stream: name },
      { shows: /"allowed":true/ },
    ],
    ["SetLogLevel", "administer", { level: "info" }, { shows: /info/ }],
    ["GetRecentLog", "administer", {}, { shows: /lines/ }],
    ["Profile", "administer", { cpuMs: 1 }, { shows: /cpuProfile/ }],
    ["AddVoter", "administer", { nodeId: "a" }, ofCluster],
    ["RemoveVoter", "administer", { nodeId: "z" }, { mayFail: /standalone|no node .*z.* is known/ }],
    ["TransferLeadership", "administer", { stream: name, to: "a" }, ofCluster],
    ["RecoverStreams", "administer", { lostNodeIds: ["a"] }, { mayFail: /standalone|still has its data/ }],
    ["ResumeRetention", "administer", { streams: ["*"] }],
    ["FinalizeUpgrade", "administer", {}],
    ["ListArchivedStreams", "administer", {}],
    ["CheckArchive", "administer", { name }],
    ["AdoptArchive", "administer", {}, { mayFail: /never archived/ }],
    ["ListStrandedObjects", "administer", {}],
    ["ReadStrandedObject", "administer", { key: "none" }, { mayFail: /has no object/ }],
  ];
}
