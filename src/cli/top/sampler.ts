/**
 * Samples the activity of all nodes. If the node that provides the list of nodes goes away, the sampler switches to
 * another node.
 * @module
 */
import { RequestError } from "../../client/index.ts";
import { namesMax, type Overview, type StatusResponse } from "../../cluster/diagnosis/overview.ts";
import type { GetActivityResponse } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import { overview } from "../cluster/ask-nodes.ts";
import { withClient } from "../common/connection.ts";
import { callMaxMs, callNode, type Outcome, outcomeOf, targetsOf } from "../debug/nodes.ts";

export interface Sample {
  /** Milliseconds since 1970. */
  readonly atMs: number;
  readonly overview: Overview;
  /** Keyed by node id. */
  readonly activities: ReadonlyMap<string, Outcome<GetActivityResponse>>;
}

/** Timeout of a request to one node. A node that hangs delays an update by this long. */
const askMaxMs = 3000;

export class Sampler {
  readonly #server: string;
  /** URLs to ask for the list of nodes, starting with the last one that answered. Empty before the first answer. */
  #urls: readonly string[] = [];

  constructor(server: string) {
    this.#server = server;
  }

  /** @throws {RequestError} No node answers. If several nodes fail, the first such error is thrown. */
  async sample(): Promise<Sample> {
    const { url, answer } = await this.#firstAnswer();
    const known = answer.servers.map(({ apiUrl }) => apiUrl).filter((each) => URL.canParse(each));
    this.#urls = [...new Set([url, this.#server, ...known])];
    const asked = targetsOf(answer.servers, url).map(async (target) => {
      const activity = callNode(target, ({ debug }) =>
        debug.getActivity({ nodeId: target.id }, { timeoutMs: askMaxMs }),
      );
      return [target.id, await outcomeOf(activity)] as const;
    });
    const [seen, activities] = await Promise.all([overview(answer), Promise.all(asked)]);
    return { atMs: Date.now(), overview: seen, activities: new Map(activities) };
  }

  async #firstAnswer(): Promise<{ url: string; answer: StatusResponse }> {
    const [urls, timeoutMs] = this.#urls.length === 0 ? [[this.#server], callMaxMs] : [this.#urls, askMaxMs];
    const failures: unknown[] = [];
    for (const url of urls) {
      try {
        return { url, answer: await withClient(url, ({ cluster }) => cluster.getServers({ namesMax }, { timeoutMs })) };
      } catch (failure) {
        failures.push(failure);
      }
    }
    throw failures.find((failure) => failure instanceof RequestError) ?? failures[0];
  }
}
