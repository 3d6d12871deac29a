/**
 * Keeps leadership away from a node that is about to stop but is still serving. Peers don't transfer leadership to the
 * node, because its health is `stopping`. But it can still win an election or be the first leader of a new stream, so
 * this class periodically finds the groups that the node leads, and transfers their leadership.
 * @module
 */
import { every } from "../../base/every.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { NodeId } from "../../raft/types.ts";
import type { ReplicaGroup } from "../../replica/replica-group.ts";
import { type FollowerStatus, followersOf } from "../common/group-status.ts";

export interface LeadershipDrainOptions {
  /** The groups that this node leads, and that have another voter. */
  readonly led: () => readonly Pick<ReplicaGroup, "state" | "transfer">[];
  /** Asks another node whether it can lead. Never rejects. */
  readonly canLead: (node: NodeId) => Promise<boolean>;
  readonly clock: Clock;
}

/** Maximum number of concurrent leadership transfers. */
export const transfersAtOnce = 64;
const checkIntervalMs = 250;

export class LeadershipDrain {
  readonly #options: LeadershipDrainOptions;
  readonly #timer: Timer;
  #isStopped = false;

  constructor(options: LeadershipDrainOptions) {
    this.#options = options;
    this.#timer = every(options.clock, checkIntervalMs, () => this.#run(), { startsNow: true });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer.cancel();
  }

  async #run(): Promise<void> {
    const led = this.#options.led();
    // Transfer only to nodes that can lead. Nodes that are stopping together must not pass leadership back and forth,
    // because appends wait during each transfer.
    const able = await this.#ableToLead(led.flatMap(followingVoters).map(({ node }) => node));
    for (let at = 0; at < led.length && !this.#isStopped; at += transfersAtOnce) {
      const transfers = led.slice(at, at + transfersAtOnce).map((group) => {
        const candidates = followingVoters(group).filter(({ node }) => able.has(node));
        const [best] = candidates.sort((a, b) => (b.durableEnd ?? 0) - (a.durableEnd ?? 0));
        return best && group.transfer(best.replica);
      });
      // A failed transfer is retried at the next check.
      await Promise.allSettled(transfers);
    }
  }

  async #ableToLead(nodes: readonly NodeId[]): Promise<ReadonlySet<NodeId>> {
    const responses = [...new Set(nodes)].map(async (node) => ((await this.#options.canLead(node)) ? [node] : []));
    return new Set((await Promise.all(responses)).flat());
  }
}

function followingVoters({ state }: Pick<ReplicaGroup, "state">): FollowerStatus[] {
  if (state === undefined) return [];
  return followersOf(state).filter(({ replica, fetch }) => fetch && state.log.voters.includes(replica));
}
