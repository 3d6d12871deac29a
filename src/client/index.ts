/**
 * The client library, `tailrace/client`. It also runs in browsers, except for `Appender`, which needs bidirectional
 * streaming.
 * @module
 */

export type { CloseReason } from "../model/close-reason.ts";
export { encodeName } from "../model/name-segment.ts";
export {
  type AppendOptions,
  appendBatch,
  fenceStream,
  type NewStreamSettings,
  type Numbering,
  type Producer,
  producerPlace,
} from "./append/append.ts";
export { type AppendBatch, AppendError, Appender, type AppenderOptions } from "./append/appender.ts";
export type { NewRecord, RecordFields } from "./append/new-record.ts";
export type { Rejection } from "./append/offline-store.ts";
export type { Appended } from "./append/outbox.ts";
export type { StreamWriter, WriteOptions } from "./append/writer.ts";
export { createClient, type NodeClient, type TailraceClient } from "./common/client.ts";
export { bytes, type Codec, json, protobuf, type StandardSchema, text } from "./common/codec.ts";
export {
  type Conflict,
  type FailureKind,
  NotConnectedError,
  type ProducerPlace,
  RequestError,
  type ServiceError,
  toRequestError,
} from "./common/errors.ts";
export type { TokenRequest, TokenSource } from "./common/token.ts";
export { connect, type ForkOptions, type RecordOfStream, type Stream, Tailrace } from "./connect.ts";
export { type DeletedPrefix, type DeletePrefixOptions, deletePrefix } from "./delete-prefix.ts";
export type { Fold, FoldOptions } from "./fold/fold.ts";
export { type LatestByKeyOptions, latestByKey } from "./fold/latest-by-key.ts";
export type { Folded } from "./fold/progress.ts";
export type { SaveSnapshotOptions } from "./fold/save-snapshot.ts";
export type { ListedStream, ListOptions, StreamList } from "./list.ts";
export { type KeptRecord, type OfflineOutbox, type OfflineOutboxOptions, offlineOutbox } from "./offline.ts";
export type { ConnectOptions, Http, PageClient } from "./page-client.ts";
export type { Cursor } from "./read/cursor.ts";
export { type FollowOptions, followParts } from "./read/follower.ts";
export type { PrefixReadOptions } from "./read/prefix-follower.ts";
export {
  atOffset,
  type Freshness,
  type ReadOptions,
  type ReadPart,
  readParts,
  recordsOf,
  type StartPosition,
} from "./read/reader.ts";
export { headerText, keyText } from "./read/record-text.ts";
export type { ReadRecord, StoredRecord } from "./read/stored-record.ts";
export type { From, StreamReadOptions } from "./read/stream-read.ts";
export type { StreamDescription, StreamOptions } from "./settings.ts";
export { type SignTokenOptions, signToken, type TokenScope } from "./sign-token.ts";
export type { AppendConditions, PageStream } from "./stream.ts";
export type { Connection } from "./transport/connection.ts";
export { nearest, type PickedCall, type Picker, type ReachableNode } from "./transport/picker.ts";
export { clusterNodes, type FoundNode, type Resolver } from "./transport/resolver.ts";
export { PermanentError, WorkError, type WorkErrorKind } from "./work/work-errors.ts";
export type { BatchWorkOptions, LeasedRecord, PatternWorkOptions, WorkOptions } from "./work/worker.ts";
