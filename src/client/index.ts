/**
 * The client library, `tailrace/client`. It also runs in browsers, except for `Appender`, which needs bidirectional
 * streaming.
 * @module
 */
export {
  type AppendOptions,
  appendBatch,
  fenceStream,
  type NewStreamSettings,
  type Numbering,
  type Producer,
  producerPlace,
} from "./append.ts";
export { type AppendBatch, AppendError, Appender, type AppenderOptions } from "./appender.ts";
export { createClient, type NodeClient, type TailraceClient } from "./client.ts";
export { bytes, type Codec, json, protobuf, type StandardSchema, text } from "./codec.ts";
export { connect, type RecordOfStream, type Stream, Tailrace } from "./connect.ts";
export type { Connection } from "./connection.ts";
export type { Cursor } from "./cursor.ts";
export {
  type Conflict,
  type FailureKind,
  NotConnectedError,
  type ProducerPlace,
  RequestError,
  type ServiceError,
  toRequestError,
} from "./errors.ts";
export { type FollowOptions, followParts } from "./follower.ts";
export type { NewRecord, RecordFields } from "./new-record.ts";
export { type KeptRecord, type OfflineOutbox, type OfflineOutboxOptions, offlineOutbox } from "./offline.ts";
export type { Rejection } from "./offline-store.ts";
export type { Appended } from "./outbox.ts";
export type { ConnectOptions, Http, PageClient } from "./page-client.ts";
export { nearest, type PickedCall, type Picker, type ReachableNode } from "./picker.ts";
export type { PrefixReadOptions } from "./prefix-follower.ts";
export {
  atOffset,
  type Freshness,
  type ReadOptions,
  type ReadPart,
  readParts,
  recordsOf,
  type StartPosition,
} from "./reader.ts";
export { clusterNodes, type FoundNode, type Resolver } from "./resolver.ts";
export type { StreamDescription, StreamOptions } from "./settings.ts";
export type { ReadRecord, StoredRecord } from "./stored-record.ts";
export type { AppendConditions, PageStream } from "./stream.ts";
export type { From, StreamReadOptions } from "./stream-read.ts";
export type { TokenSource } from "./token.ts";
export { PermanentError, WorkError, type WorkErrorKind } from "./work-errors.ts";
export type { BatchWorkOptions, LeasedRecord, WorkOptions } from "./worker.ts";
export type { WriteOptions } from "./writer.ts";
