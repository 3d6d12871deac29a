/**
 * The order and the time limits in which a node closes what it has opened.
 * @module
 */
import type { Clock } from "../host/clock.ts";
import type { CloseOptions } from "../server/api/api.ts";

/**
 * The steps of a stop, in order. They are not simply the start in reverse: the ports open before the data folder, to
 * report its recovery, but they must also close before it, because their calls use it.
 */
const steps = [
  // Timers and watches that no call depends on.
  "background",
  // While this node still leads, so that it can store the outcomes of its requests.
  "push",
  // Before clients are sent away. Calls that still arrive are forwarded to the new leaders.
  "leadership",
  "clients",
  // Before the calls, so that none of them waits long for a bucket that hangs. Clients read on at another node.
  "archive",
  "calls",
  // After the last call, and while streams still accept appends.
  "auditLog",
  "streams",
  // Replication goes on while the node announces that it is leaving.
  "membership",
  "peers",
  "storage",
  "traces",
  "process",
] as const;

type Step = (typeof steps)[number];
type Dispose = (limits: StopLimits) => Promise<void> | void;

/** Like `AsyncDisposableStack`, but in steps: it is last in, first out within each step. */
export class DisposalStack {
  readonly #deferred: { readonly step: Step; readonly dispose: Dispose }[] = [];
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  defer(step: Step, dispose: Dispose): void {
    this.#deferred.unshift({ step, dispose });
  }

  /**
   * Runs everything that was deferred, once. An error doesn't stop the rest; the first one is thrown at the end.
   * @returns The milliseconds of each step that took any.
   */
  async dispose(limits: StopLimits): Promise<Partial<Record<Step, number>>> {
    const stepsMs: Partial<Record<Step, number>> = {};
    const deferred = this.#deferred.splice(0).sort((a, b) => steps.indexOf(a.step) - steps.indexOf(b.step));
    const errors: unknown[] = [];
    for (const { step, dispose } of deferred) {
      const startMs = this.#clock.monotonicMs();
      try {
        // Synchronous disposals run without a gap, so that no continuation sees a half-stopped node between them.
        const closing = dispose(limits);
        if (closing instanceof Promise) await closing;
      } catch (error) {
        errors.push(error);
      }
      const tookMs = Math.round(this.#clock.monotonicMs() - startMs);
      if (tookMs > 0) stepsMs[step] = (stepsMs[step] ?? 0) + tookMs;
    }
    if (errors.length > 0) throw errors[0];
    return stepsMs;
  }
}

/** How long each step may take, from the moment at which it asks. */
export interface StopLimits {
  readonly pushMaxMs: () => number;
  readonly handOverMaxMs: () => number;
  readonly dismissMaxMs: () => number;
  readonly calls: () => CloseOptions;
  readonly auditMaxMs: () => number;
  /** One deadline for announcing that the node is leaving, and for closing the peer port. */
  readonly leaveMaxMs: () => number;
  readonly exportMaxMs: () => number;
}

/**
 * The deadline of each shutdown step, as the fraction of the grace period that must remain after the step. The log is
 * closed after the step `left` (leaving the cluster) and before the step `exported` (exporting traces).
 */
const remaining = {
  pushed: 0.85,
  handedOver: 0.7,
  dismissed: 0.55,
  drained: 0.35,
  answered: 0.25,
  left: 0.15,
  exported: 0.05,
};
/** Time limit for storing the last audit entries when the node stops. */
const auditCloseMaxMs = 2_000;
/** How long a node that failed to start may take to announce that it is leaving. */
const failedLeaveMaxMs = 1_000;

/**
 * Divides a grace period that begins now.
 * @param giveUp Ends the waits of the calls that outlast their share.
 */
export function stopLimits(clock: Clock, graceMs: number, giveUp: () => void): StopLimits {
  const endMs = clock.monotonicMs() + graceMs;
  const leftMs = (share: number) => msUntil(clock, endMs - share * graceMs);
  return {
    pushMaxMs: () => leftMs(remaining.pushed),
    handOverMaxMs: () => leftMs(remaining.handedOver),
    dismissMaxMs: () => leftMs(remaining.dismissed),
    calls: () => ({
      drainMaxMs: leftMs(remaining.drained),
      answerMaxMs: (remaining.drained - remaining.answered) * graceMs,
      closeMaxMs: () => leftMs(remaining.left),
      giveUp,
    }),
    auditMaxMs: () => Math.min(auditCloseMaxMs, leftMs(remaining.left)),
    leaveMaxMs: () => leftMs(remaining.left),
    exportMaxMs: () => leftMs(remaining.exported),
  };
}

/** A node that never served has no work to save. It only tells its peers that it is leaving. */
export function failedStartLimits(clock: Clock): StopLimits {
  let leaveEndMs: number | undefined;
  return {
    pushMaxMs: () => 0,
    handOverMaxMs: () => 0,
    dismissMaxMs: () => 0,
    calls: () => ({}),
    auditMaxMs: () => 0,
    leaveMaxMs() {
      leaveEndMs ??= clock.monotonicMs() + failedLeaveMaxMs;
      return msUntil(clock, leaveEndMs);
    },
    exportMaxMs: () => 0,
  };
}

function msUntil(clock: Clock, endMs: number): number {
  return Math.max(endMs - clock.monotonicMs(), 0);
}
