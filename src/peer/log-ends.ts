/**
 * Both sides of `ListLogEnds`, the call by which a node compares its logs with those of another.
 * @module
 */
import { createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { present } from "../base/assert.ts";
import type { ChangeCursor } from "../model/change-cursor.ts";
import type { EndsPage, EndsRequest } from "../replica/log-ends.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { inCluster } from "./peer-call.ts";

/** A page takes about a second at 256 kbit/s, and may share that link. */
const timeoutMs = 20_000;

/** @param own Returns undefined unless this node belongs to the given cluster, and has opened its streams. */
export function logEndsService(
  own: (clusterId: string, request: EndsRequest) => EndsPage | undefined,
): Pick<ServiceImpl<typeof PeerService>, "listLogEnds"> {
  return {
    listLogEnds(request) {
      const asked = { since: cursorIn(request), fromGroup: toPosition(request.fromGroup, "from_group") };
      const { disk, cursor, ends, nextGroup = 0 } = inCluster(own(request.clusterId, asked));
      return {
        disk,
        ...cursorMessage(cursor),
        groups: ends.map(({ group }) => fromPosition(group)),
        terms: ends.map(({ term }) => fromPosition(term)),
        ends: ends.map(({ end }) => fromPosition(end)),
        nextGroup: fromPosition(nextGroup),
      };
    },
  };
}

/** @throws {Error} The node doesn't respond, or another node has its address now. */
export async function askLogEnds(
  transport: Transport,
  { clusterId, node }: { readonly clusterId: string; readonly node: string },
  { since, fromGroup }: EndsRequest,
): Promise<EndsPage> {
  const request = { clusterId, fromGroup: fromPosition(fromGroup), ...(since && cursorMessage(since)) };
  const page = await createClient(PeerService, transport).listLogEnds(request, { timeoutMs });
  const { disk, groups, terms, ends } = page;
  const nextGroup = toPosition(page.nextGroup, "next_group") || undefined;
  const isWellFormed = terms.length === groups.length && ends.length === groups.length;
  if (!disk.startsWith(`${node}/`) || !isWellFormed || (nextGroup !== undefined && nextGroup <= fromGroup)) {
    throw new Error(`Node ${node} sent an invalid list of logs`);
  }
  const endAt = (group: bigint, at: number) => ({
    group: toPosition(group, "groups"),
    term: toPosition(present(terms[at], "the lengths are equal"), "terms"),
    end: toPosition(present(ends[at], "the lengths are equal"), "ends"),
  });
  return { disk, cursor: cursorIn(page), ends: groups.map(endAt), nextGroup };
}

export function cursorIn({ startedUs, change }: { startedUs: bigint; change: bigint }): ChangeCursor {
  return { startedMicros: toPosition(startedUs, "started_us"), change: toPosition(change, "change") };
}

export function cursorMessage({ startedMicros, change }: ChangeCursor) {
  return { startedUs: fromPosition(startedMicros), change: fromPosition(change) };
}
