/**
 * The replicas of a node, as `stream/` uses them. `standalone.ts` and `cluster-replicas.ts` implement the interface.
 * @module
 */
import type { LogFacts } from "../log/state/types.ts";
import type { StoredCreation, StoredStream } from "../wire/catalogue.ts";
import type { Replica } from "./replica.ts";
import type { GroupMachine, GroupState } from "./types.ts";

/** A group to create, with its catalogue entry and the append time of that entry. */
export interface NewLog {
  readonly group: number;
  readonly creation: StoredCreation;
  readonly appendTimeMicros: number;
}

/** The catalogue's entry for a log to open. `_meta` itself has no creation. */
export type OpenedStream = Pick<StoredStream, "id" | "nodes"> & Partial<Pick<StoredStream, "creation">>;

/** The catalogue's entry for a new stream. */
export interface NewStream {
  readonly creation: StoredCreation;
  /** The nodes that hold the stream, with the preferred leader first. Empty on a standalone node. */
  readonly nodes: readonly string[];
}

/** The other streams, when one is created. */
export interface StreamCounts {
  /** Streams in the catalogue, without `_meta`. */
  readonly existing: number;
  /** Streams that are placed, but not in the catalogue yet. */
  readonly pending: number;
}

/** The owner of the streams' objects. A replica has objects only while its stream has. */
export interface StreamOwner {
  /** Whether the catalogue has the stream, and the stream has no objects. */
  isIdle(id: number): boolean;
  nodesOf(id: number): readonly string[];
  /** Creates the stream's objects, which calls `Replicas.open`. */
  open(id: number): void;
}

/** The replicas of this node. */
export interface Replicas {
  /** If true, no other node creates groups, so a group that is missing from the catalogue will never appear in it. */
  readonly isStandalone: boolean;
  /** Whether this node has caught up with the catalogue since it started. From then on `holds` depends only on the entry. */
  readonly isCatalogueCurrent: boolean;
  /** Must be called before the first stream is opened. */
  follow(owner: StreamOwner): void;
  /** Groups that have a log on this node, in ascending order. */
  groups(): Iterable<number>;
  /** Those among them whose logs are known to be corrupt. */
  corruptGroups(): Iterable<number>;
  /** Rebuilds the corrupt logs of these streams, once other nodes have their records. The logs must not be open. */
  prepare(streams: Iterable<StoredStream>): Promise<void>;
  /** Whether a group has a log on this node, in any state. */
  isHere(group: number): boolean;
  /** That log. Creates no objects. */
  peek(group: number): LogFacts | undefined;
  /** Like `peek`, for a stream without objects. Undefined unless `open` would succeed. */
  idle(group: number): LogFacts | undefined;
  /** `Replica.recovered` for a stream without objects. */
  recovered(group: number): void;
  /** From now on the idle groups of a cluster are dormant, except those of system streams. */
  allowDormancy?(): void;
  /** See `DataFolder.allowPacking`. */
  allowPacking?(staysListed: (group: number) => boolean): void;
  /** Whether a stream without a leader is left to another node, which would lead it, or can't get a leader at all. */
  isLeftToOthers?(stream: Pick<StoredStream, "id" | "nodes">): boolean;
  /** Opens a group's local log. Undefined if the log can't be opened yet, for example until `prepare` rebuilds it. */
  open(stream: OpenedStream, machine: GroupMachine): Replica | undefined;
  /**
   * Chooses the voters of a new stream.
   * @param pending Streams that are placed, but not in the catalogue yet. They count towards the load of their nodes.
   * @param writerAt The node that the stream's writer calls.
   */
  describeNew(state: GroupState, startOffset: number, pending?: readonly NewStream[], writerAt?: string): NewStream;
  /**
   * Checks that the journal has room for the log of a new stream.
   * @throws {TailraceError} `limit`
   */
  checkRoom(stream: NewStream, counts: StreamCounts): void;
  /** Whether this node should hold the stream's log. False for a missing log while the catalogue may be outdated. */
  holds(stream: Pick<StoredStream, "id" | "nodes" | "creation">): boolean;
  /**
   * Creates a group. The group accepts appends at once, and they share a journal frame with its creation. `made`
   * resolves when the creation is durable. If `made` rejects, the group doesn't exist and may be created again.
   */
  create(log: NewLog, machine: GroupMachine): { replica: Replica; made: Promise<void> };
  /** Closes a log to appends, whichever node leads it. Idempotent. Resolves with its end offset, or 0 if unknown. */
  close(group: number): Promise<number>;
  /** Removes a group permanently. Resolves when the removal is durable. */
  remove(group: number): Promise<void>;
  /**
   * Removes the local log of a stream that moved to other nodes. The replica leaves replication at once. Resolves when
   * its files are removed. If the stream is placed here again, the replica starts with an empty log and catches up.
   * @throws {NoSpaceError} The log is unchanged, and may be opened again.
   */
  leave(stream: StoredStream): Promise<void>;
  /** Like `leave`, for a log with records that a recovery has given up. Absent on a standalone node. */
  discard?(stream: StoredStream): Promise<void>;
  /**
   * Makes this node's replica the only voter of a stream, as recorded in the catalogue. The group is closed meanwhile.
   * Resolves when the change is durable and the log may be opened again.
   * @throws {NoSpaceError} The log is unchanged, and may be opened again.
   */
  forceSoleVoter(stream: StoredStream): Promise<void>;
  /**
   * Reports that this node knows the catalogue (`_meta`) below this index. A group's id is the index of the catalogue
   * batch that created it. So if a group with a lower id has no log here, it was deleted or is placed on other nodes.
   */
  known(belowIndex: number): void;
}
