/**
 * The tracing interfaces that all layers use. `src/trace/` implements them, and is loaded only when tracing is on. An
 * operation that isn't sampled has no span, so it costs only a check for `undefined`.
 * @module
 */

/** Where a node sends its spans, and which calls it traces. */
export interface TracingOptions {
  /** URL of an OTLP/HTTP receiver, such as `http://collector:4318`. A URL without a path gets `/v1/traces`. */
  readonly endpoint: string;
  /** Whether `endpoint` is used as it is, even without a path. */
  readonly isEndpointExact?: boolean | undefined;
  /** The fraction of calls without a `traceparent` that are traced, from 0 to 1. Defaults to 0.01. */
  readonly sampleRatio?: number | undefined;
  /**
   * Maximum number of calls per second that are traced because their `traceparent` is marked as sampled. Defaults to
   * 100. With 0, only `sampleRatio` decides.
   */
  readonly callerMaxPerS?: number | undefined;
  /** Headers of each export, such as `authorization`. */
  readonly headers?: Readonly<Record<string, string>> | undefined;
}

export type Attributes = Readonly<Record<string, string | number | boolean | undefined>>;

/** The attribute that marks a span as an RPC. OpenTelemetry renamed it, and backends read one name or the other. */
export const rpcSystems = {
  grpc: { "rpc.system.name": "grpc", "rpc.system": "grpc" },
  "grpc-web": { "rpc.system.name": "grpc", "rpc.system": "grpc" },
  connect: { "rpc.system.name": "connectrpc", "rpc.system": "connect_rpc" },
} as const;

/** The position of a batch in its log. */
export interface TracedPosition {
  readonly index: number;
  readonly term: number;
  readonly baseOffset: number;
  readonly nextOffset: number;
}

/** Follows one batch through a log. A rejected batch skips the remaining steps. */
export interface WriteTrace {
  queued(): void;
  /** The batch has its position, and its write begins. */
  writing(group: number, position: TracedPosition): void;
  /** The batch is written, and its sync begins. */
  syncing(): void;
  durable(): void;
}

/**
 * A sampled operation. If it appends a batch, the methods of `WriteTrace` record each step of the write as a child
 * span.
 */
export interface Span extends WriteTrace {
  readonly traceId: string;
  /** W3C Trace Context with this span as the parent. */
  readonly traceparent: string;
  set(attributes: Attributes): void;
  /**
   * Records the offsets of this span's acknowledged append. They are absent for a duplicate so old that its offsets are
   * no longer kept.
   */
  appended(range: { readonly startOffset?: number | undefined; readonly nextOffset?: number | undefined }): void;
  /** Begins the span of a call to another node. */
  forward(peer: string, path: string): Span;
  /** Begins the span of the next append in a call that carries several. Undefined if too many appends are traced. */
  nextAppend(): Span | undefined;
  /** @param error Why the operation failed, if it did. */
  end(error?: unknown): void;
}

/** The headers of a request. */
export interface TracedRequest {
  header(name: string): string | undefined;
}

export interface Tracer {
  /**
   * Decides whether a call is traced, and begins its span.
   * @param isSampled The sampling decision of the node that forwarded the call. Undefined if the call comes directly
   *   from a client.
   */
  call(name: string, request: TracedRequest, isSampled: boolean | undefined): Span | undefined;
}

/** The trace of one of the batches in a leader's message. */
export interface BatchTrace {
  readonly index: number;
  readonly traceparent: string;
}

/** Carries the traces of appends from leaders to followers, without involving the Raft core. */
export interface ReplicationTraces {
  /** Called on the leader when a follower opens a replication session. The result tracks that session's traces. */
  follower(peer: string): FollowerTraces;
  /** Called on a follower when a traced batch arrives from the leader. */
  received(peer: string, group: number, trace: BatchTrace, bytes: number): void;
  /** Removes and returns the trace of a received batch that is about to be written to the log. */
  take(group: number, index: number): WriteTrace | undefined;
}

export interface SentBatch {
  readonly index: number;
  readonly term: number;
  readonly bytes: Uint8Array;
}

/** The traced batches that one follower has yet to acknowledge. */
export interface FollowerTraces {
  /** Returns the traces to send with these batches. Undefined if there are none. */
  sending(group: number, batches: readonly SentBatch[]): BatchTrace[] | undefined;
  /** The follower has synced all batches whose index is below `end`. */
  acknowledged(group: number, end: number): void;
  sessionEnded(): void;
}
