/**
 * Finds the ends of dormant logs without an election, so that a backup or a list needn't wake or load every stream.
 * Each acknowledged batch is on a majority of the voters. So if all voters have the same committed end, nothing beyond
 * it was acknowledged before they were asked. `Dormancy.sameEndOn` applies that rule to the time before a node's start.
 * @module
 */
import { sameBytes } from "../base/bytes.ts";
import { type IdleLog, idleLogOf, type LocalLogs } from "../replica/idle-log.ts";
import type { Requester } from "../stream/types.ts";
import { StreamService } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { withinDeadline } from "./leader-route.ts";
import { callPeer, type Peers } from "./peers.ts";

export interface IdleLogsOptions extends LocalLogs {
  readonly self: string;
  /** A stream's placement. Undefined if the stream is unknown, or is being deleted. */
  readonly nodesOf: (streamId: number) => readonly string[] | undefined;
  /** The reports of another node. Empty if it doesn't answer. */
  readonly ask: (node: string, streamIds: readonly number[], requester: Requester) => Promise<readonly IdleLog[]>;
}

/** The voters that must report an end. A majority can be wrong only if one of them has lost data. */
type Quorum = "all" | "majority";

const answerMaxMs = 5_000;

export class IdleLogs {
  readonly #options: IdleLogsOptions;

  constructor(options: IdleLogsOptions) {
    this.#options = options;
  }

  /** The reports of this node alone. */
  local(streamIds: readonly number[]): IdleLog[] {
    return streamIds.flatMap((id) => idleLogOf(this.#options, id) ?? []);
  }

  /**
   * The logs on which the voters agree. The catalogue must be current: an old disk may only seem to be the sole voter,
   * and a recovery may have replaced all voters, but the placement then names other nodes.
   */
  async agreed(streamIds: readonly number[], requester: Requester, quorum: Quorum = "all"): Promise<IdleLog[]> {
    const { self, nodesOf, ask } = this.#options;
    const placed = [...new Set(streamIds)].flatMap((id) => {
      const nodes = nodesOf(id);
      // The streams of a standalone or restored node have no placement.
      return nodes ? { id, nodes: nodes.length > 0 ? nodes : [self] } : [];
    });
    const reports = new Map<string, ReadonlyMap<number, IdleLog>>();
    await Promise.all(
      [...new Set(placed.flatMap(({ nodes }) => nodes))].map(async (node) => {
        const ids = placed.flatMap(({ id, nodes }) => (nodes.includes(node) ? id : []));
        const logs = node === self ? this.local(ids) : await ask(node, ids, requester);
        reports.set(node, new Map(logs.map((log) => [log.streamId, log])));
      }),
    );
    return placed.flatMap(({ id, nodes }) => {
      const found = nodes.flatMap((node) => reports.get(node)?.get(id) ?? []);
      return agreedOf(found, nodes.length, quorum) ?? [];
    });
  }
}

/** @param reports From nodes of the placement. Equal digests imply equal voters. */
function agreedOf(reports: readonly IdleLog[], placedCount: number, quorum: Quorum): IdleLog | undefined {
  const [first] = reports;
  if (first === undefined || 2 * reports.length <= placedCount) return undefined;
  if (!reports.every(({ digest }) => sameBytes(digest, first.digest))) return undefined;
  // rule backup-asks-all-voters: a voter that is down may have acknowledged batches that the others lack
  if (quorum === "all" && reports.length < placedCount) return undefined;
  // rule backup-counts-voters: while a stream moves, its placement lacks some of its voters
  if (first.voterCount !== placedCount) return undefined;
  return first;
}

export async function askIdleLogs(
  peers: Pick<Peers, "call">,
  node: string,
  streamIds: readonly number[],
  requester: Requester,
): Promise<IdleLog[]> {
  const request = { streamIds: streamIds.map(fromPosition) };
  const options = {
    requester,
    timeoutMs: withinDeadline(requester, answerMaxMs),
    signal: new AbortController().signal,
  };
  const asked = callPeer(peers, node, StreamService.method.listIdleLogs, request, options);
  // The node may be down, or of an earlier version.
  const { logs } = await asked.catch(() => ({ logs: [] }));
  return logs.map(({ streamId, endIndex, digest, nextOffset, onlySegmentBytes, voterCount }) => ({
    streamId: toPosition(streamId, "stream_id"),
    endIndex: toPosition(endIndex, "end_index"),
    digest,
    nextOffset: toPosition(nextOffset, "next_offset"),
    onlySegmentBytes: toPosition(onlySegmentBytes, "only_segment_bytes"),
    voterCount,
  }));
}
