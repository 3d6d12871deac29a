/**
 * `tailrace cluster status --watch`.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { latestOf } from "../../base/latest-of.ts";
import { pause } from "../../client/common/retry.ts";
import { type NodeClient, RequestError } from "../../client/index.ts";
import { namesMax, type Overview } from "../../cluster/diagnosis/overview.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { requestFailure } from "../common/connection.ts";
import { whatFailed } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import type { Addresses } from "../common/options.ts";
import { standardOutput } from "../common/output.ts";
import { isTerminal, redrawn } from "../common/terminal.ts";
import { overview } from "./ask-nodes.ts";

const intervalMs = 2000;
/** Delay before the next call, which the client sends to another node if this one is down. */
const pauseMs = 200;

/**
 * Prints the status on each update until the process ends. On a terminal it redraws in place.
 * @throws {RequestError} No node ever answered, or a later failure is permanent.
 */
export async function watchCluster(addresses: Addresses, text: (seen: Overview) => string): Promise<never> {
  const isLive = isTerminal();
  const show = (shown: string) => standardOutput().write(isLive ? redrawn(shown) : shown);
  const watch = async ({ cluster }: NodeClient): Promise<never> => {
    let last: string | undefined;
    let isReported = false;
    for (; ; await pause(pauseMs)) {
      let hasResponded = false;
      try {
        // Asking the other nodes takes seconds while one is down, and the updates would queue up meanwhile.
        for await (const response of latestOf(cluster.watchServers({ namesMax, intervalMs }))) {
          [hasResponded, isReported] = [true, false];
          last = text(await overview(response, { isHurried: true }));
          await show(last);
        }
      } catch (error) {
        const failure = requestFailure(error);
        if (!(failure instanceof RequestError)) throw failure;
        // A call ends when its credential expires. The credential may have been renewed.
        if (failure.code === Code.Unauthenticated && hasResponded) continue;
        // A TLS failure is not final: during a switch to TLS, only some nodes require it.
        if (last === undefined || (!failure.isPassing && failure.kind !== "unreachable")) throw error;
        const why = `${whatFailed(failure)}; trying again`;
        if (isLive) await show(`${why}\n${last}`);
        // The end of a running call is no outage yet: the next call may reach another node.
        else if (!hasResponded && !isReported) notice(why);
        isReported = !hasResponded;
      }
    }
  };
  return await withCluster(addresses, watch, { discovers: true });
}
