/**
 * `tailrace cluster status --watch`. If the watched node goes away, the command switches to another node.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { RequestError } from "../../client/index.ts";
import { pause } from "../../client/retry.ts";
import { namesMax, type Overview } from "../../cluster/diagnosis/overview.ts";
import { withClient } from "../common/connection.ts";
import { whatFailed } from "../common/failure.ts";
import { standardOutput } from "../common/output.ts";
import { isTerminal, redrawn } from "../common/terminal.ts";
import { overview } from "./ask-nodes.ts";

const intervalMs = 2000;
/** Delay before trying the next node. */
const pauseMs = 200;

/**
 * Prints the status on each update until the process ends. On a terminal it redraws in place.
 * @throws {RequestError} No node ever answered, or a later failure is permanent.
 */
export async function watchCluster(server: string, text: (seen: Overview) => string): Promise<never> {
  const isLive = isTerminal();
  const show = (shown: string) => standardOutput().write(isLive ? redrawn(shown) : shown);
  let urls: readonly string[] = [server];
  let last: string | undefined;
  for (let at = 0; ; at++) {
    const url = urls[at % urls.length] ?? server;
    try {
      await withClient(url, async (client) => {
        for await (const response of client.cluster.watchServers({ namesMax, intervalMs })) {
          const seen = await overview(response);
          const known = seen.servers.map(({ apiUrl }) => apiUrl).filter((found) => URL.canParse(found));
          urls = [...new Set([url, ...known, server])];
          at = 0;
          last = text(seen);
          await show(last);
        }
      });
    } catch (failure) {
      if (!(failure instanceof RequestError) || last === undefined) throw failure;
      // A call ends when its credential expires. Retry, because the credential may have been renewed.
      if (failure.code === Code.Unauthenticated && at === 0) continue;
      // A TLS failure is final only after all nodes were tried: during a switch to TLS, only some nodes require it.
      const isLasting = !failure.isPassing && (failure.kind !== "unreachable" || at >= urls.length);
      if (isLasting) throw failure;
      if (isLive) await show(`${url}: ${whatFailed(failure)}; asking another node\n${last}`);
    }
    await pause(pauseMs);
  }
}
