/**
 * What one node knows about the end of an idle log, without creating its objects. `routing/idle-logs.ts` compares the
 * reports of all voters.
 * @module
 */
import type { DataFolder, LogFacts } from "../log/state/types.ts";
import { hasOtherVoters } from "../wire/own-log.ts";
import type { RaftDriver } from "./raft-driver.ts";

/** As `IdleLog` in stream.proto. */
export interface IdleLog {
  readonly streamId: number;
  readonly endIndex: number;
  readonly digest: Uint8Array;
  readonly nextOffset: number;
  readonly onlySegmentBytes: number;
  readonly voterCount: number;
}

export interface LocalLogs {
  readonly folder: Pick<DataFolder, "peek" | "diskId">;
  /** Undefined for a standalone node. */
  readonly driver: Pick<RaftDriver, "peek"> | undefined;
}

/** Undefined unless this node is a voter of the stream, and its log is intact, committed and at rest. */
export function idleLogOf({ folder, driver }: LocalLogs, streamId: number): IdleLog | undefined {
  const voterCount = driver && idleVoterCount(driver, streamId);
  const log = folder.peek(streamId);
  if (log === undefined || log.corruption !== undefined || log.durableEnd.index === 0) return undefined;
  if (driver ? voterCount === undefined : hasOtherVoters(log, [folder.diskId])) return undefined;
  const { index: endIndex, digest, offset: nextOffset } = log.durableEnd;
  return {
    streamId,
    endIndex,
    digest: digest.slice(),
    nextOffset,
    onlySegmentBytes: onlySegmentBytes(log),
    voterCount: voterCount ?? 1,
  };
}

function idleVoterCount(driver: Pick<RaftDriver, "peek">, group: number): number | undefined {
  const replica = driver.peek(group);
  if (replica === undefined || !replica.isDormant || replica.isOpening) return undefined;
  // rule idle-log-is-committed: a later leader may replace these batches, and no client has seen them
  if (replica.hasUncommitted) return undefined;
  // rule idle-log-is-a-voters: a new or rebuilt replica says nothing about the voter that it replaces
  if (replica.last.term === 0 || !replica.voters.includes(replica.self)) return undefined;
  return replica.voters.length;
}

function onlySegmentBytes(log: LogFacts): number {
  const [first, second] = log.segmentSizes();
  return first?.firstIndex === 0 && second === undefined ? first.sizeBytes : 0;
}
