/**
 * How a stopping node gives up the groups that it leads: gradually once the stop is announced, then all at once.
 * @module
 */
import { sleep, waitAtMost } from "../base/sleep.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { ReplicaGroup } from "../replica/replica-group.ts";
import { LeadershipDrain, type LeadershipDrainOptions, transfersAtOnce } from "./leadership-drain.ts";

export interface AbdicationOptions extends Omit<LeadershipDrainOptions, "led"> {
  readonly driver: RaftDriver;
}

/** Pause between two rounds of transfers. */
const pauseMs = 20;

export class Abdication {
  readonly #options: AbdicationOptions;
  /** Undefined unless the stop was announced. */
  #drain: LeadershipDrain | undefined;

  constructor(options: AbdicationOptions) {
    this.#options = options;
  }

  begin(): void {
    const { canLead, clock } = this.#options;
    this.#drain ??= new LeadershipDrain({ led: () => this.#led(), canLead, clock });
  }

  /** Transfers leadership of as many groups as possible within `maxMs`. */
  async finish(maxMs: number): Promise<void> {
    const { clock } = this.#options;
    this.#drain?.stop();
    const endMs = clock.monotonicMs() + maxMs;
    for (let led = this.#led(); led.length > 0 && clock.monotonicMs() < endMs; led = this.#led()) {
      const transfers = Promise.allSettled(led.slice(0, transfersAtOnce).map((group) => group.transfer()));
      await waitAtMost(clock, transfers, Math.max(endMs - clock.monotonicMs(), 1));
      await sleep(clock, pauseMs);
    }
  }

  /** The groups that this node leads and that have another voter. Idle ones go to sleep instead of getting a new leader. */
  #led(): ReplicaGroup[] {
    const { driver, clock } = this.#options;
    return [...driver.core.groups()].flatMap((g) => {
      const replica = driver.group(g.group);
      if (!replica || g.role.kind !== "leader" || g.log.voters.length === 1) return [];
      return driver.core.isIdle(g, clock.monotonicMs(), 0) && replica.sleep() ? [] : replica;
    });
  }
}
