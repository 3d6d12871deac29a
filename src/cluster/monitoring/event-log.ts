/**
 * Logs the Raft events that an operator should know about. Elections and commits are too frequent with thousands of
 * groups, so only the metrics count them.
 * @module
 */
import type { SummarizedLog } from "../../base/summarized-log.ts";
import { repairStep } from "../../model/repair-advice.ts";
import type { Effect, RaftEvent } from "../../raft/effects.ts";

interface LogLine {
  readonly level: "info" | "warn" | "error";
  readonly what: string;
}

const lines: Partial<Record<RaftEvent, LogLine>> = {
  "found its log corrupt": { level: "error", what: "is corrupt on this node: repairing it from another node" },
  repaired: { level: "info", what: "was repaired" },
  "skipped corruption in trimmed batches": {
    level: "info",
    what: "is corrupt on this node in a part that was trimmed: that part will be removed soon",
  },
  "restarted at a checkpoint": {
    level: "info",
    what: "fell too far behind on this node: copying it again from the leader's first checkpoint",
  },
  "a follower lost data": {
    level: "error",
    what:
      "has a replica that lost stored data, for example because its data folder was restored from an older copy. " +
      "That replica does not count toward a majority until it has caught up",
  },
  "stepped down: a follower recovered": {
    level: "info",
    what: "has a replica that caught up after losing data. That replica counts toward a majority again after the next election",
  },
  "stepped down: cannot write": {
    level: "warn",
    what: "needs a new leader: this node stepped down because its disk accepts no writes",
  },
  "stopped: the leader lost data": {
    level: "error",
    what: "is stopped on this node: the node was its leader, but lost batches that it had already sent to a follower",
  },
  "stopped: two valid logs conflict": {
    level: "error",
    what: "is stopped on this node: two replicas have different data at the same index, and neither is corrupt. Nothing was deleted. Please report this",
  },
  "stopped: two leaders of a term": {
    level: "error",
    what: "is stopped on this node: the same term had two leaders. Please report this",
  },
  "stopped: asked to truncate committed batches": {
    level: "error",
    what: "is stopped on this node: a leader asked this node to remove committed batches. This is expected after a recovery or a repair of the stream. Otherwise please report this",
  },
};

export interface EventLogContext {
  readonly log: SummarizedLog;
  readonly dataFolder: string;
  readonly describe: (streamId: number) => string;
  /** Whether no other voter has the stream, and no observer is known. */
  readonly isOnlyCopy: (streamId: number) => boolean;
}

/** Logs the notable events among a step's effects. */
export function logRaftEvents(effects: readonly Effect[], context: EventLogContext): void {
  const { log, dataFolder: folder, describe, isOnlyCopy } = context;
  for (const effect of effects) {
    if (effect.kind !== "event") continue;
    const line = lines[effect.event];
    if (!line) continue;
    const { group: streamId, term } = effect;
    const needsOperator = effect.event === "found its log corrupt" && isOnlyCopy(streamId);
    const what = needsOperator
      ? `is corrupt on this node, and no other running node has a copy: ${repairStep({ folder })}`
      : line.what;
    log.log(effect.event, line.level, { streamId, term }, `The log of ${describe(streamId)} ${what}`);
  }
}
