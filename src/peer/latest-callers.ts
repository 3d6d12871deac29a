/**
 * Asks other nodes whether a client has presented a newer token to them, so that the client's open calls on this node
 * can outlive its old token. Nodes exchange only the verified identities: a token never leaves the node that verified
 * it.
 * @module
 */
import { createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { type Caller, decodeCaller, encodeCaller } from "../access/caller.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";

/** Short, because the lookup waits for every node, and must finish before the old token expires and ends the calls. */
const timeoutMs = 1_000;

export function latestCallersService(
  latest: (subjects: readonly string[]) => readonly Caller[],
): Pick<ServiceImpl<typeof PeerService>, "latestCallers"> {
  return { latestCallers: ({ subjects }) => ({ callers: latest(subjects).map(encodeCaller) }) };
}

/** Returns no callers if the node doesn't respond, or is too old to have this RPC. */
export async function askLatestCallers(transport: Transport, subjects: readonly string[]): Promise<readonly Caller[]> {
  try {
    const { callers } = await createClient(PeerService, transport).latestCallers(
      { subjects: [...subjects] },
      { timeoutMs },
    );
    return callers.map(decodeCaller);
  } catch {
    return [];
  }
}
