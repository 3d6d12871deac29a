/**
 * The drafts of forks in a cluster. The leader of `_meta` begins and ends them.
 * @module
 */
import type { Fork } from "../model/fork.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import type { DraftEnding, Forks, NewDraft, Requester } from "../stream/types.ts";
import { toFork } from "../wire/catalogue.ts";
import { ForkService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { settingsMessage } from "../wire/settings.ts";
import type { LeaderRoute, LeaderWork, RouteContext } from "./leader-route.ts";
import { callPeer, itself } from "./peers.ts";
import { hasReason, nameNotFreeYet } from "./rejections.ts";
import type { ServedStream } from "./served-stream.ts";

export interface ClusterForksOptions {
  readonly context: RouteContext;
  readonly local: Forks<LocalStream>;
  readonly isDeleting: (name: string) => boolean;
  readonly served: (local: LocalStream, requester: Requester) => ServedStream;
  readonly metaRoute: (requester: Requester) => LeaderRoute;
  readonly caughtUp: (requester: Requester, name: string) => Promise<void>;
  readonly caughtUpInTerm: () => Promise<void>;
}

export class ClusterForks implements Forks<ServedStream> {
  readonly #options: ClusterForksOptions;

  constructor(options: ClusterForksOptions) {
    this.#options = options;
  }

  originOf(id: number): Fork | undefined {
    return this.#options.local.originOf(id);
  }

  holderOf(name: string): number | undefined {
    return this.#options.local.holderOf(name);
  }

  descendantsOf(name: string, limit: number): string[] {
    return this.#options.local.descendantsOf(name, limit);
  }

  async find(name: string, id: number, requester: Requester = itself): Promise<ServedStream> {
    const { local, served, caughtUp } = this.#options;
    if (local.holderOf(name) !== id) await caughtUp(requester, name);
    return served(await local.find(name, id), requester);
  }

  begin(draft: NewDraft, requester: Requester = itself): Promise<number> {
    const { context, local } = this.#options;
    const { name, settings, fork } = draft;
    const request = { name, settings: settingsMessage(settings), fork: toFork(fork) };
    return this.#atLeader(name, requester, {
      here: () => local.begin(draft, requester),
      async there(node, callOptions) {
        const { streamId } = await callPeer(context.peers, node, ForkService.method.beginFork, request, callOptions);
        return toPosition(streamId, "stream_id");
      },
    });
  }

  async end(ending: DraftEnding, requester: Requester = itself): Promise<boolean> {
    const { context, local, caughtUp } = this.#options;
    const { name, id, isComplete } = ending;
    const request = { name, streamId: fromPosition(id), complete: isComplete };
    const hasEnded = await this.#atLeader(name, requester, {
      here: () => local.end(ending),
      there: async (node, callOptions) =>
        (await callPeer(context.peers, node, ForkService.method.endFork, request, callOptions)).ended,
    });
    if (local.originOf(id)?.isDraft) await caughtUp(requester, name);
    return hasEnded;
  }

  async #atLeader<T>(name: string, requester: Requester, work: Pick<LeaderWork<T>, "here" | "there">): Promise<T> {
    const route = this.#options.metaRoute(requester);
    const label = { what: `Cannot create stream "${name}"`, stream: name };
    route.checkAcceptsChanges(label);
    const here = () => this.#options.caughtUpInTerm().then(work.here);
    return await route.lead({ label, here, there: work.there, repeats: true }).catch((error: unknown) => {
      throw hasReason(error, "not_ready", "fate_unknown") && this.#options.isDeleting(name)
        ? nameNotFreeYet(label)
        : error;
    });
  }
}
