/**
 * Asks other nodes for the latest tokens of subjects whose calls are open here. Tokens themselves stay where they were checked.
 * @module
 */
import { createClient, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { type Caller, decodeCaller, encodeCaller } from "../auth/caller.ts";

/** The calls end if the answer comes late. */
const timeoutMs = 1_000;

/** The RPC on the peer port. */
export function latestCallersService(
  latest: (subjects: readonly string[]) => readonly Caller[],
): Pick<ServiceImpl<typeof PeerService>, "latestCallers"> {
  return { latestCallers: ({ subjects }) => ({ callers: latest(subjects).map(encodeCaller) }) };
}

/** Returns no callers if the node doesn't answer, or is too old for the question. */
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
