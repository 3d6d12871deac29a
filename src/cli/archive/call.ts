import { RequestError } from "../../client/index.ts";
import { reachableFirst } from "../common/cluster-connection.ts";
import type { CommandClient } from "../common/connection.ts";
import { CommandError } from "../common/exit.ts";
import { Failover } from "../common/failover.ts";
import { isUnknownServer } from "../common/failure.ts";
import type { Addresses } from "../common/options.ts";

/** Calls the first node that is up. @throws {RequestError | CommandError} */
export async function withArchive<T>(
  addresses: Addresses,
  call: (archive: CommandClient["archive"], client: CommandClient) => Promise<T>,
): Promise<T> {
  const nodes = new Failover(await reachableFirst(addresses));
  try {
    return await nodes.withClient((client) => call(client.archive, client));
  } catch (error) {
    if (!(error instanceof RequestError) || !isUnknownServer(error)) throw error;
    throw new CommandError(`${nodes.address} doesn't know archives. Upgrade that node, or give another with --server.`);
  }
}
