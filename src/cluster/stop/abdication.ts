/**
 * How a stopping node gives up the groups that it leads: gradually once the stop is announced, then all at once.
 * @module
 */
import { sleep, waitAtMost } from "../../base/sleep.ts";
import type { Clock } from "../../host/clock.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import type { ReplicaGroup } from "../../replica/replica-group.ts";
import { LeadershipDrain, type LeadershipDrainOptions, transfersAtOnce } from "./leadership-drain.ts";

export interface AbdicationOptions extends Omit<LeadershipDrainOptions, "led"> {
  readonly driver: RaftDriver;
}

/** Pause between two rounds of transfers. */
const pauseMs = 20;
/**
 * A group that this node still leads this long after its first transfer is left to an election. Its followers are too
 * slow or are stopping too, and its appends wait during each further attempt.
 */
const groupMaxMs = 2_000;

export class Abdication {
  readonly #options: AbdicationOptions;
  /** Undefined until the stop is announced, and during `finish`. */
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
    this.stop();
    await transferAll(() => this.#led(), this.#options.clock, maxMs);
    // The last clients may still create streams here.
    this.begin();
  }

  stop(): void {
    this.#drain?.stop();
    this.#drain = undefined;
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

type Led = Pick<ReplicaGroup, "transfer">;

export async function transferAll(led: () => readonly Led[], clock: Clock, maxMs: number): Promise<void> {
  const endMs = clock.monotonicMs() + maxMs;
  const firstTryMs = new Map<Led, number>();
  for (let nowMs = clock.monotonicMs(); nowMs < endMs; nowMs = clock.monotonicMs()) {
    const due = led().filter((group) => nowMs - (firstTryMs.get(group) ?? nowMs) < groupMaxMs);
    if (due.length === 0) return;
    const transfers = due.slice(0, transfersAtOnce).map((group) => {
      if (!firstTryMs.has(group)) firstTryMs.set(group, nowMs);
      return group.transfer();
    });
    await waitAtMost(clock, Promise.allSettled(transfers), Math.min(endMs - nowMs, groupMaxMs));
    await sleep(clock, pauseMs);
  }
}
