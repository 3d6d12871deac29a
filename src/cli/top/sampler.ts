/**
 * Samples the activity of all nodes.
 * @module
 */
import { type NodeClient, toRequestError } from "../../client/index.ts";
import { namesMax, type StatusResponse } from "../../cluster/diagnosis/overview.ts";
import type { Sample } from "../../cluster/diagnosis/view.ts";
import { overview } from "../cluster/ask-nodes.ts";
import { callMaxMs, callNode, outcomeOf, targetsOf } from "../debug/nodes.ts";

/** Timeout of a request to one node. A node that hangs delays an update by this long. */
const askMaxMs = 3000;
/** A node that hangs can take two attempts: one at the given address, and one at the address that it advertises. */
const attemptsMax = 3;

export class Sampler {
  readonly #client: NodeClient;
  readonly #entryUrl: string;
  /** The node that responded first, at `#entryUrl`. */
  #entryId: string | undefined;

  /** @param entryUrl The first address of `client`, at which a node is up. */
  constructor(client: NodeClient, entryUrl: string) {
    this.#client = client;
    this.#entryUrl = entryUrl;
  }

  /** @throws {RequestError} No node answers. */
  async sample(): Promise<Sample> {
    const response = await this.#listNodes();
    const { servers } = response;
    const selfId = servers.find(({ isSelf }) => isSelf)?.id;
    if (!servers.some(({ id }) => id === this.#entryId)) this.#entryId = selfId;
    const listed = servers.map((server) => ({ ...server, isSelf: server.id === this.#entryId }));
    const asked = targetsOf(listed, this.#entryUrl).map(async (target) => {
      const activity = callNode(target, ({ debug }) =>
        debug.getActivity({ nodeId: target.id }, { timeoutMs: askMaxMs }),
      );
      return [target.id, await outcomeOf(activity)] as const;
    });
    const [seen, activities] = await Promise.all([overview(response), Promise.all(asked)]);
    return { atMs: Date.now(), overview: seen, activities: new Map(activities) };
  }

  /** The client doesn't repeat a call that timed out or was cut off, but it sends the next one to another node. */
  async #listNodes(attempt = 1): Promise<StatusResponse> {
    const isFirst = this.#entryId === undefined;
    try {
      return await this.#client.cluster.getServers({ namesMax }, { timeoutMs: isFirst ? callMaxMs : askMaxMs });
    } catch (error) {
      const failure = toRequestError(error);
      if (isFirst || attempt === attemptsMax || failure.kind !== "lost") throw failure;
      return await this.#listNodes(attempt + 1);
    }
  }
}
