/**
 * Logs that this node is behind the nodes that it copies streams from, and that it has caught up again.
 * @module
 */

import type { Logger } from "pino";
import { every } from "../../base/every.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import { upstreamOf } from "../../raft/group.ts";
import type { RaftNode } from "../../raft/node.ts";

export interface LagLogOptions {
  readonly core: Pick<RaftNode, "group" | "watchGroups">;
  /** Describes a stream, given its id. */
  readonly describe: (streamId: number) => string;
  /** The replicas of a full node stop fetching, and so no longer know that they are behind. */
  readonly isFull: () => boolean;
  readonly clock: Clock;
  readonly logger: Pick<Logger, "info" | "warn">;
}

const checkIntervalMs = 2_000;
/** A replica counts as behind once it has lacked a committed batch for this long. */
const behindMinMs = 5_000;
const warnIntervalMs = 60_000;

export class LagLog {
  readonly #options: LagLogOptions;
  readonly #timer: Timer;
  /** Undefined unless the last line said that the node is behind. */
  #warnedAtMs: number | undefined;
  /** The streams that the warnings were about. */
  readonly #behind = new Set<number>();
  /** The groups that have changed since the last check, or lagged then. */
  readonly #unchecked: Set<number>;

  constructor(options: LagLogOptions) {
    this.#options = options;
    this.#unchecked = options.core.watchGroups();
    this.#timer = every(options.clock, checkIntervalMs, () => this.#check());
  }

  stop(): void {
    this.#timer.cancel();
  }

  #check(): void {
    const { core, describe, isFull, clock, logger } = this.#options;
    const nowMs = clock.monotonicMs();
    const wasBehind = new Set(this.#behind);
    this.#behind.clear();
    let worst: { readonly streamId: number; readonly from: string; readonly batches: number } | undefined;
    for (const group of this.#unchecked) {
      const g = core.group(group);
      const upstream = g && upstreamOf(g);
      if (!upstream?.behind && !wasBehind.has(group)) this.#unchecked.delete(group);
      if (!g) continue;
      // A replica that has lost its upstream has not caught up.
      if (wasBehind.has(g.group) && g.role.kind !== "leader" && !upstream?.isAccepted) this.#behind.add(g.group);
      if (!upstream?.behind) continue;
      const { sinceMs, currentAtMs } = upstream.behind;
      // After a new fetch the lag is unknown. It counts from that fetch, unless the replica was behind before.
      const isNew = !Number.isFinite(currentAtMs) && !wasBehind.has(g.group);
      if (nowMs < (isNew ? sinceMs : currentAtMs) + behindMinMs) continue;
      this.#behind.add(g.group);
      const batches = upstream.reportedCommit - g.log.commit;
      if (batches > (worst?.batches ?? 0)) worst = { streamId: g.group, from: upstream.node, batches };
    }
    const streams = this.#behind.size;
    if (worst && (this.#warnedAtMs === undefined || nowMs >= this.#warnedAtMs + warnIntervalMs)) {
      this.#warnedAtMs = nowMs;
      const { streamId, from, batches } = worst;
      const others = streams > 1 ? `, and is behind in ${streams - 1} more` : "";
      logger.warn(
        { ...worst, streams },
        `This node is ${batches} ${batches === 1 ? "batch" : "batches"} behind node "${from}" in ${describe(streamId)}${others}. ` +
          "If the number doesn't fall, its disk is full, or its network or disk is slower than the appends",
      );
    } else if (streams === 0 && this.#warnedAtMs !== undefined && !isFull()) {
      this.#warnedAtMs = undefined;
      logger.info("This node has caught up in the streams that were behind");
    }
  }
}
