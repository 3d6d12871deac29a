/**
 * The stream interfaces that request handlers use.
 *
 * A log holds batches of records, and control batches (such as trims and fences), which have no records. An index is
 * the position of a batch in the log, and an offset is the position of a record.
 * Positions are numbers below 2^53. Ends are exclusive. Times are microseconds since 1970.
 * @module
 */

import type { CatalogueEvent, EntryFacts } from "../catalogue/catalogue.ts";
import type { ArchiveList, ArchivePage, EvictedEnd, Gap } from "../model/archive-list.ts";
import type { ProducerPosition, StoredBatch } from "../model/batch.ts";
import type { Branch } from "../model/branch.ts";
import type { CloseReason } from "../model/close-reason.ts";
import type { Fork } from "../model/fork.ts";
import type { NewSnapshot, Snapshot, SnapshotPointer } from "../model/snapshot.ts";
import type { PrefixDefaults, StreamSettings, VersionedSettings } from "../model/stream-settings.ts";
import type { Span, WriteTrace } from "../model/trace.ts";
import type { SegmentSize } from "../replica/types.ts";
import type { StateChange } from "../wire/control-kinds.ts";
import type { Quotas } from "./quotas/quotas.ts";
import type { Stamps } from "./stamps.ts";

/** The response to a committed append. */
export interface Receipt {
  readonly streamId: number;
  /** Offset of the batch's first record. */
  readonly startOffset: number;
  /** Offset after its last record. */
  readonly nextOffset: number;
  /** Position of the batch in its log. */
  readonly index: number;
  readonly appendTimeMicros: number;
  /** Digest of the whole log up to and including this batch: 32 bytes. */
  readonly digest: Uint8Array;
  /** The batch was in the log already: this is the receipt of its first append. */
  readonly duplicate?: true;
  /** Set if the batch has closed the stream. For a duplicate: if the stream is closed. */
  readonly closeReason?: CloseReason;
  /** Only for a duplicate that is not its producer's last batch: the sequence of that last batch. */
  readonly lastSequence?: number;
}

/** The response to a duplicate that is too old for its receipt to be known. */
export interface ForgottenDuplicate {
  readonly streamId: number;
  readonly duplicate: true;
  readonly closeReason?: CloseReason;
  readonly lastSequence?: number;
  readonly startOffset?: undefined;
}

export type AppendResult = Receipt | ForgottenDuplicate;

/** State shared by pipelined appends. Nothing after a rejected append is stored. */
export interface PipelineState {
  isBroken: boolean;
  /** How many appends have begun. */
  begun?: number;
  /** Number of the first append that was rejected, counting from 1. The appends before it may still be stored. */
  brokenBy?: number;
  /** Called when the pipeline will get no more appends. */
  ended?: () => void;
}

/** The first four are checked in this order, at the batch's position in the log. */
export interface AppendOptions {
  /** The producer and the number of its batch: a repeated batch gets the receipt of its first append. */
  readonly producer?: ProducerPosition;
  /** Must equal the stream's current fence token. If absent, the stream must have none. */
  readonly fence?: Uint8Array;
  /** The offset that the batch must get. */
  readonly expectedOffset?: number;
  /** Must be above the stream's last writer sequence. Needs the feature `lifecycle`. */
  readonly writerSequence?: Uint8Array;
  /** Closes the stream with this batch, for this reason. The payload may then be empty. See `featuresOfClose`. */
  readonly close?: CloseReason;
  /** Name of the request field that holds the payload, for error messages. Defaults to `batch`. */
  readonly field?: string;
  readonly pipeline?: PipelineState;
  /** Set by the node itself. Only such appends may write to system streams. */
  readonly bySystem?: true;
  /** Exempt from `stored_max_bytes`, for a system stream that must stay writable and limits its own size. */
  readonly isUnlimited?: true;
  /** Set if the append is traced. */
  readonly trace?: WriteTrace | undefined;
  /** Set if the caller is one of an application's users. */
  readonly user?: AppendingUser;
}

export interface AppendingUser {
  readonly name: string;
  /** The user may only `contribute`, and so must not disturb the stream's other writers. */
  readonly isMember: boolean;
}

/** The requested records of a stored batch. */
export interface BatchSlice {
  readonly batch: StoredBatch;
  /** Number of records to skip at the start of the batch. */
  readonly skip: number;
  /** Number of records to return after those: at least 1, or 0 for a control batch. */
  readonly take: number;
}

export interface ReadRequest {
  /** First offset to read: from the log start to the high watermark, both included. */
  readonly startOffset: number;
  /**
   * Skips batches below this index. Pass the index after the last batch that was read completely. Readers of control
   * batches need this: a control batch has no offset of its own, so a read by offset alone would return it again.
   */
  readonly startIndex?: number | undefined;
  /** Exclusive. */
  readonly endOffset?: number | undefined;
  readonly maxRecords?: number | undefined;
  /** Soft limit on the stored size of the returned batches. A larger first batch is returned alone. */
  readonly maxBytes: number;
  /** Whether to return control batches too. Without `endOffset`, that includes those after the last record. */
  readonly controlBatches: boolean;
}

/** Committed batches in order. */
export interface ReadResult {
  readonly batches: readonly BatchSlice[];
  /** Offset to continue from. */
  readonly nextOffset: number;
}

/** The options with which a read can need batches before its offset. */
export interface ReadNeeds extends Partial<Pick<ReadRequest, "startIndex" | "controlBatches">> {
  /** The reader's position is checked, which takes the digest of the record before it. */
  readonly isChecked?: boolean;
}

/** Where to start reading. */
export type Start =
  | { readonly at: "offset"; readonly offset: number }
  | { readonly at: "time"; readonly micros: number }
  | { readonly at: "earliest" }
  | { readonly at: "latest" }
  | { readonly at: "before_end"; readonly count: number };

export interface StreamDescription {
  readonly name: string;
  readonly id: number;
  readonly createdMicros: number;
  readonly settings: VersionedSettings;
  readonly logStart: number;
  readonly highWatermark: number;
  /** Absent if the stream has no records. */
  readonly firstAppendTimeMicros?: number;
  readonly lastAppendTimeMicros?: number;
  readonly storedBytes: number;
  readonly digest: Uint8Array;
  readonly nextIndex: number;
  readonly state: "normal" | "read_only" | "deleting";
  /** The current fence token; empty if there is none. */
  readonly fence: Uint8Array;
  /** Undefined while the stream is open. */
  readonly closeReason: CloseReason | undefined;
  /** Absent if the stream never expires, or if the time is not known. */
  readonly keptUntilMicros?: number;
  readonly branches?: readonly Branch[];
  readonly isRetentionPaused?: true;
  /** Absent if the stream was never archived. */
  readonly archive?: ArchivedPart;
  readonly snapshot?: SnapshotPointer;
}

export interface TrimOptions {
  /** Set by the node itself. Only such trims may change system streams. */
  readonly bySystem?: true;
  /** Without it, a trim to the snapshot's offset keeps one more record, and a trim beyond it fails. */
  readonly dropSnapshot?: boolean;
}

/** See `tailrace.v1.StreamArchive`. */
export interface ArchivedPart {
  readonly bytes: number;
  readonly endOffset: number;
  readonly localStart: number;
  readonly startIndex: number;
  readonly totalBytes: number;
}

/** One stream of this node. Every method throws `TailraceError` if the stream was deleted. */
export interface Stream {
  readonly name: string;
  readonly id: number;
  /**
   * The current settings. After a restart, `settings` and `logStart` are valid only once `ready` or another async
   * method has resolved.
   */
  readonly settings: VersionedSettings;
  /** The fixed end of its lifetime, which a quota may have set. 0 if it has none. */
  readonly endMicros: number;
  /** Where it may have lost records, oldest first. */
  readonly branches: readonly Branch[];
  /** First readable offset. */
  readonly logStart: number;
  /** First offset that is not committed yet. */
  readonly highWatermark: number;
  readonly deleted: boolean;
  /** The close is committed, so `highWatermark` is the stream's final end. Valid like `settings`. */
  readonly closed: boolean;
  /** Defined if the stream is `closed`. */
  readonly closeReason: CloseReason | undefined;
  /** Time since this node last had all committed batches: 0 on the leader, undefined if no leader is known. */
  readonly lagMs: number | undefined;
  /**
   * Appends one batch atomically; resolves when it is committed. Batches are appended in the order of the calls.
   * Throws `stale_epoch`, `sequence_gap`, `unknown_producer`, `fenced`, `offset_taken`, `stale_writer_sequence` or
   * `stream_closed`, but only after the state that the error reports is committed.
   * @param payload A serialized `tailrace.v1.Records`. It is stored as it is, and must not be modified until the
   *   promise settles.
   */
  append(payload: Uint8Array, options?: AppendOptions & { readonly producer?: undefined }): Promise<Receipt>;
  append(payload: Uint8Array, options: AppendOptions): Promise<AppendResult>;
  /**
   * Sets the fence token, of at most 64 bytes. Later appends must carry this token. If the token is empty, they must
   * carry no token. Resolves once the fence has taken effect, with the offset of the first record after the fence.
   */
  fence(token: Uint8Array): Promise<number>;
  /** Restarts the writer timeout, unless `fence` is outdated. Resolves once a majority has confirmed this leader. */
  keepAlive(fence?: Uint8Array): Promise<void>;
  /**
   * Appends a control batch of a kind in `controlKinds`. Resolves once it has taken effect, with the offset of the next
   * record. For trims and settings, which depend on the current state, use `trim` and `update`.
   */
  change<Value>(kind: StateChange<Value>, value: Value): Promise<number>;
  /**
   * Removes the records below `offset`, and the files that contain only such records; resolves with the log start. The
   * log start never decreases, so a lower offset changes nothing. Throws `past_end` and `trim_past_snapshot`.
   */
  trim(offset: number, options?: TrimOptions): Promise<number>;
  /** The term in which this node leads the stream, if it does. */
  readonly leadingTerm: number | undefined;
  /** The committed snapshot, without its value. Valid like `settings`. */
  readonly snapshotPointer: SnapshotPointer | undefined;
  /** Resolves when the snapshot is committed. Throws `stale_snapshot`, `below_log_start`, `past_end` and `limit`. */
  setSnapshot(snapshot: NewSnapshot): Promise<SnapshotPointer>;
  /** Reads the committed snapshot, which may be in the archive. Throws `damaged` if its batch is lost. */
  readSnapshot(): Promise<Snapshot | undefined>;
  /**
   * Changes the given settings; resolves when they apply to all later appends. Throws `invalid_field`, and
   * `settings_changed` if the version is not the expected one.
   */
  update(settings: Partial<StreamSettings>, expectedVersion?: number): Promise<void>;
  /** Resolves when the log start and settings are known. */
  ready(): Promise<void>;
  /** Resolves once this node has everything acknowledged before the call, so the next read is linearizable. */
  confirm(): Promise<void>;
  /** Reads committed batches without waiting for new ones. Throws `below_log_start` and `past_end`. */
  read(request: ReadRequest): Promise<ReadResult>;
  /**
   * Defined if a read from `offset` may wait for the archive. After this time, the caller should release whatever other
   * readers may be waiting for, such as its share of memory.
   */
  readPatienceMs(offset: number, read?: ReadNeeds): number | undefined;
  /** Undefined if this node has no replica, or the log doesn't say. */
  readonly evicted: EvictedEnd | undefined;
  /** Upper bound for the size of the batches from `offset` on. Undefined if another node would serve them. */
  localBytesFrom(offset: number): number | undefined;
  /** The offset at which reading from `start` begins. Throws `below_log_start` and `past_end`. */
  resolve(start: Start): Promise<number>;
  /** Calls `listener` after each commit and at deletion, until the returned function is called. */
  watch(listener: Watcher): () => void;
  /** Renews an idle lifetime, because a client has read the stream. @param forMs How long the use lasts. */
  use(forMs?: number): void;
  /** Keeps renewing an idle lifetime while a client waits for records or for a leader, until the returned function is called. */
  hold(): () => void;
  /** Runs a request on this stream. A stream of a cluster has the same methods, which route the request first. */
  atLeader<T>(request: LocalRequest<T>): Promise<T>;
  atHolder<T>(request: LocalRequest<T>): Promise<T>;
  describe(): Promise<StreamDescription>;
  /** The range of the stored log, as far as this node knows it to be committed. Call `confirm` first to get all. */
  extent(): Promise<LogExtent>;
  /**
   * Reads committed batches of all kinds, even below the log start. Throws `below_log_start` if the first one is no
   * longer on the disk or in the archive.
   */
  readLog(range: BatchRange): Promise<readonly StoredBatch[]>;
  /** Reads a page of the list of archived pieces. Throws `below_log_start` if the list no longer has it. */
  readPage(range: PageRange): Promise<ArchivePage>;
}

export interface LocalRequest<T> {
  readonly here: (stream: Stream) => Promise<T>;
}

/** The stored part of a log. Both indexes are 0 if nothing was written to it yet. */
export interface LogExtent {
  /** Index of the checkpoint at the start of the stored log. */
  readonly baseIndex: number;
  /** Index after the last committed batch. */
  readonly index: number;
  /** Digest of the log below `index`. */
  readonly digest: Uint8Array;
  /** Offset after the last committed record. */
  readonly offset: number;
  readonly storedBytes: number;
  /** Those that begin below `index`. */
  readonly segments: readonly SegmentSize[];
  /** The list of archived pieces at `index`. Undefined if it has no record from the log start on. */
  readonly archive: ArchiveList | undefined;
  readonly gap?: Gap;
}

export interface PageRange {
  readonly startIndex: number;
  readonly endIndex: number;
  readonly level: number;
}

export interface BatchRange {
  readonly startIndex: number;
  readonly endIndex: number;
  /** Soft limit. A larger first batch is returned alone. */
  readonly maxBytes: number;
}

export interface NamedStream {
  readonly name: string;
  readonly id: number;
}

/** Selects the names that begin with `prefix` and sort after `after`. System names need a prefix that starts with `_`. */
export interface PageRequest {
  readonly prefix: string;
  readonly after?: string;
  readonly limit: number;
}

/** A page of streams sorted bytewise by name. */
export interface StreamPage<S = Stream> {
  readonly streams: readonly S[];
  /** The next page begins after this name. Absent on the last page. */
  readonly next?: string;
}

/**
 * What to do with a request that another node must serve: forward it (`pass_on`), or reject it with that node's address
 * (`refuse`). `forwarded` marks a request that was forwarded to this node, and is never forwarded again.
 */
export type Routing = "pass_on" | "refuse" | "forwarded";

/** On whose behalf a request runs: a client, or a node. The rate of stream creations is limited per requester. */
export interface Requester {
  /** The client's network address. */
  readonly address: string;
  /** The name in the credential, or the creator's name for an access token. Undefined without a credential. */
  readonly subject?: string | undefined;
  /** The client's identity, encoded for forwarding to another node. Undefined if authentication is off. */
  readonly identity?: string | undefined;
  /** The request's W3C Trace Context headers, for the node that executes the request. */
  readonly trace?: Readonly<Record<string, string>> | undefined;
  /** The request's id. The node that executes the request uses the same id. */
  readonly requestId?: string | undefined;
  /** Set if the request is traced. */
  readonly span?: Span | undefined;
  /** Set while a creation is forwarded. */
  readonly wishes?: CreationWishes;
  /** See `Stamps`. */
  readonly stamp?: string | undefined;
  /** `pass_on` by default. */
  readonly routing?: Routing;
  /** Time left until the request's deadline. */
  readonly remainingMs?: number | undefined;
  /** Throws if the client may no longer make the request. Called before each attempt to carry it out. */
  authorize?(): void;
}

export interface CreationWishes {
  /** The client is about to write to the stream. That is assumed if it has a lifetime or a writer timeout. */
  readonly isForWriter?: boolean;
  /** The node that the writer calls. It should lead the stream. */
  readonly writerAt?: string | undefined;
  /** Fail with `stream_exists` if a deleted stream of this name still has forks. */
  readonly unlessForks?: boolean;
  /** Offset of the first record. Unless it is 0, an existing stream must have begun there too. */
  readonly startOffset?: number;
}

/** All streams of a node. System streams can only be read. */
export interface Streams<S = Stream> {
  /** Throws `stream_not_found`, or `stream_replaced` if the name now belongs to another id than `streamId`. */
  get(name: string, streamId?: number, requester?: Requester): S;
  /** Whether `get` would find the stream. */
  has(name: string, streamId?: number): boolean;
  /**
   * Like `get`, but fails only if the stream is missing or replaced in the whole cluster, not just on this node. It may
   * return a stream whose deletion this node hasn't seen yet; call `caughtUp` to rule that out.
   */
  find(name: string, streamId?: number, requester?: Requester): Promise<S>;
  /** The stream to append to. A missing stream is created, with `settings`, if the node is configured to do so. */
  getForAppend(name: string, streamId?: number, requester?: Requester, settings?: Partial<StreamSettings>): Promise<S>;
  readonly stamps: Stamps;
  /** The defaults of prefixes, as far as this node knows. */
  readonly defaults: PrefixDefaults;
  /** The names of the streams whose retention is paused, by id. */
  readonly paused: ReadonlyMap<number, string>;
  readonly quotas: Pick<Quotas, "all" | "refresh" | "usageOf" | "summed" | "largest" | "boundsOf" | "rejectionOfFirst">;
  /**
   * Resolves once this node knows all creations and deletions that any node acknowledged before the call.
   * @param name The stream that is looked up, for errors.
   */
  caughtUp(requester?: Requester, name?: string): Promise<void>;
  /**
   * Resolves once `list` can return all streams. After a restart, this node must first hear from the catalogue's
   * leader.
   */
  listable(requester?: Requester): Promise<void>;
  /** Whether this node would not learn of new or deleted streams now. Absent on a standalone node. */
  isStale?(): boolean;
  /** Checks the other nodes for a client that has called `address`. Absent on a standalone node. */
  contact?(address: string): Promise<ClusterContact> | undefined;
  /** The nodes to which clients are referred: see `routing/near-nodes.ts`. Absent on a standalone node. */
  readonly near?:
    | { among(urls: readonly string[]): string[]; betterFor(id: number, readers: number): string[] }
    | undefined;
  /** Absent settings get the defaults of the prefix or the node. Idempotent for equal settings. Throws `stream_exists`. */
  create(
    name: string,
    settings: Partial<StreamSettings>,
    requester?: Requester,
    wishes?: CreationWishes,
  ): Promise<{ stream: S; created: boolean }>;
  readonly forks: Forks<S>;
  /**
   * Whether the name is free, but a deleted or expired stream of this name still has forks: its own, or those of its
   * forks. As far as this node knows.
   */
  hasForks(name: string): boolean;
  /** The stream with the consumers' cursors. It is created if it doesn't exist. */
  cursors(requester?: Requester): Promise<S>;
  /** The entries of this node's catalogue. */
  entries(): Iterable<EntryFacts>;
  /** Whether this node knows that a stream was deleted. */
  isDeleted(id: number): boolean;
  /** Undefined unless this node's catalogue has the stream. */
  nameOf(id: number): string | undefined;
  /** As in `StreamDescription`. Makes no stream resident. */
  keptUntilMicrosOf(id: number): number | undefined;
  /** Resolves with the stream's id. */
  delete(name: string, streamId?: number, requester?: Requester): Promise<number>;
  list(request: PageRequest, requester?: Requester): StreamPage<S>;
  /** Like `list`, for long scans: it makes no stream resident. */
  names(request: PageRequest): StreamPage<NamedStream>;
  /** Visits no name, so it includes the drafts of forks, and expired streams that aren't deleted yet. */
  countNames(prefix: string): number;
  /** The streams with ids below `endId`, newest first, without system streams. Undefined stands for one that isn't listed. */
  newestNames(endId: number): Iterable<NamedStream | undefined>;
  /**
   * Calls `listener` after each committed change of the catalogue, until the returned function is called.
   * @param patterns Only for changes of these streams.
   */
  onChange(listener: CatalogueListener, patterns?: readonly string[]): () => void;
}

/** The steps that make a fork. `model/fork.ts` describes them. */
export interface Forks<S = Stream> {
  /** The origin of a fork or a draft, as far as this node knows. Undefined for other streams. */
  originOf(id: number): Fork | undefined;
  /** Id of the stream or draft that has a name, as far as this node knows. Undefined if that one is being deleted. */
  holderOf(name: string): number | undefined;
  /** Up to `limit` names of the forks that descend from a name, as far as this node knows. */
  descendantsOf(name: string, limit: number): string[];
  /** Like `Streams.find`, but also finds a draft. */
  find(name: string, id: number, requester?: Requester): Promise<S>;
  /** Creates a draft, unless the name is taken. Resolves with the id of the stream or draft that has the name. */
  begin(draft: NewDraft, requester?: Requester): Promise<number>;
  /** Completes a draft, or deletes it. Resolves with false if it had ended before. */
  end(ending: DraftEnding, requester?: Requester): Promise<boolean>;
}

export interface NewDraft {
  readonly name: string;
  readonly settings: StreamSettings;
  readonly fork: Fork;
}

export interface DraftEnding {
  readonly name: string;
  readonly id: number;
  readonly isComplete: boolean;
}

/** Receives stream changes in order, once `list` reflects them. Other changes of the catalogue have no events. */
export type CatalogueListener = (events: readonly CatalogueEvent[]) => void;

/**
 * Is told of each change of a stream.
 * @param committed Batches of records that this change has committed, in order, without `header` and `producer`. Any
 *   of them may be missing. Nobody may change them.
 */
export type Watcher = (committed?: readonly StoredBatch[]) => void;

/** As `ClusterContact` in access.proto. */
export type ClusterContact = "good" | "cut_off" | "peer_silent";

/** What this node knows of its copy of a stream without creating objects. */
export interface CopyFacts {
  /** The end of the committed batches. It may be too low until the stream has a leader. */
  readonly commit: { readonly index: number; readonly offset: number };
  /** The first offset in the files. */
  readonly baseOffset: number;
  readonly storedBytes: number;
  /** Of the last durable batch. */
  readonly appendTimeMicros: number;
  readonly leadingTerm: number | undefined;
  /** Known once the stream has been loaded. */
  readonly close: CloseReason | "open" | "unknown";
}
