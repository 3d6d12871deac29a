/**
 * The health of one node, as a client sees it. This module decides, and `prober.ts` acts: it has no clock and no I/O.
 * A frozen or cut-off node closes no connection, and `fetch` doesn't notice a dead one. So silence is the only sign.
 * - A call that may move is *late* after a second. Its node is then a suspect, and gets a probe, as do the others. The
 *   client leaves it only if another node is fine while it is not, so an election or an even overload moves nothing.
 * - A load balancer can't be left. While a node behind it is silent, late calls are sent to it again.
 * - A call of `fetch` is *lost* after six seconds. Each probe then uses up a dead connection, until one is answered.
 *   A page has few connections, so it soon probes less often: thousands of pages would keep a slow node overloaded.
 * @module
 */
import { ClusterContact } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { silenceMaxMs } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import { isPage } from "./resolver.ts";

/** Also the shortest interval between probes of a node. A Cloudflare Worker has few subrequests. */
export const tickMs: number = isWorkerd ? 1_000 : 250;
/** A call is late after this time, or after `usualFactor` times as long as its node usually takes. */
const lateMs = 1_000;
const usualFactor = 3;
/** A suspect gets at least this long to answer. A node itself waits half a second for a silent peer. */
const probeMinMs = 750;
/** Longer than the interval of heartbeats. It bounds a quiet tail, a suspicion, and a call until it is lost. */
const quietMaxMs = 6_000;
/** A browser has six connections to an address. After this many probes for a lost call, each pause doubles. */
const pageProbesMax = 8;
/** A request gets one more tick for each this many bytes. */
const uploadBytesPerTick = 16 << 10;
/** A node that is stale or was left gets no calls for this long, while there is a better one. */
const staleMs = 12_000;
/** A node that may be cut off is tried last for this long. It is also the longest delay between checks of a node. */
const avoidMs = 60_000;

/**
 * - `move`: the client has left the node. `balance`: the try is late at a load balancer with a silent node.
 * - `resend`: the node answers, so the try's connection may be dead. `lose`: the same, and the try must fail.
 * - `silence`: the node answers nothing, and the try must fail.
 */
export type Verdict = "move" | "balance" | "resend" | "lose" | "silence";

export interface Effects {
  /** One for each wait. */
  readonly verdicts: readonly (Verdict | undefined)[];
  readonly leaves: boolean;
  /** The target of a probe. With `end`, the open probes are no longer needed. */
  readonly probe: "self" | "other" | "end" | undefined;
}

export class Health {
  /** False from a failed call to the next check that the node passes. */
  isUp = true;
  /** NaN until a check has found the expected node at this address. */
  latencyMs = Number.NaN;
  checkAtMs = 0;
  staleUntilMs = 0;
  avoidUntilMs = 0;
  /** The tails in a row that were moved before their first frame. They may just be slow, so the next gets longer. */
  movedTails = 0;
  #failedChecks = 0;
  #leftAtMs = 0;
  /** Until this time, the address is a load balancer with a silent node. */
  #lossyUntilMs = 0;
  /** How long calls take lately. It falls faster than it rises, so that an election leaves no trace. */
  #usualMs = 0;
  /** Its times count ticks, so a stall of this process is no silence. `isFine` is absent until the node answers. */
  #suspicion: { ageMs: number; otherFineAtMs?: number; isFine?: boolean } | undefined;
  #probedAtMs = 0;
  #answers = 0;
  /** The probes for lost calls since the last answer. */
  #lostProbes = 0;

  responded(tookMs: number): void {
    const excessMs = tookMs - this.#usualMs;
    this.#usualMs += excessMs > 0 ? Math.min(excessMs, lateMs) / 8 : excessMs / 2;
  }

  avoid(nowMs: number, isStale: boolean): void {
    this.avoidUntilMs = nowMs + avoidMs;
    if (isStale) this.staleUntilMs = nowMs + staleMs;
  }

  /** @param result The latency of the expected node, or what a check has found instead. */
  checked(nowMs: number, result: number | "foreign" | "starting" | "nothing"): void {
    const isRight = typeof result === "number";
    this.isUp = isRight || result === "foreign";
    this.latencyMs = isRight ? result : Number.NaN;
    if (result !== "nothing") this.#failedChecks = 0;
    this.checkAtMs = isRight ? 0 : nowMs + Math.min(avoidMs, this.isUp ? avoidMs : lateMs * 2 ** this.#failedChecks++);
  }

  /** A probe about this node was answered, by the node itself or by another. */
  answered(nowMs: number, contact: ClusterContact, isSelf: boolean): void {
    const suspicion = this.#suspicion;
    if (isSelf) this.#answers += 1;
    if (isSelf) this.#lostProbes = 0;
    if (!suspicion) return;
    const isFine = contact !== ClusterContact.CUT_OFF;
    if (isSelf) suspicion.isFine ||= isFine;
    if (isSelf && isFine) this.#lossyUntilMs = contact === ClusterContact.PEER_SILENT ? nowMs + quietMaxMs : 0;
    else if (isFine) suspicion.otherFineAtMs ??= suspicion.ageMs;
  }

  /** Advances the waits of the tries at this node. @param all The health of all nodes. */
  tick(nowMs: number, elapsedMs: number, waits: readonly Wait[], all: readonly Health[]): Effects {
    const { ageMs = 0, otherFineAtMs = Infinity, isFine } = this.#suspicion ?? {};
    const slowMs = usualFactor * this.#usualMs;
    // Several silent nodes are more likely overloaded, and moves would add to that.
    const left = all.filter((other) => other !== this && nowMs < other.#leftAtMs + staleMs).length;
    // A silent suspect gets one more tick than the other node, in case both have waited for the same thing.
    const minMs = isFine === false && left === 0 ? 0 : Math.max(otherFineAtMs + tickMs, probeMinMs * 2 ** left, slowMs);
    const leaves = !isFine && ageMs >= otherFineAtMs && ageMs >= minMs;
    const isDecided = leaves || isFine || ageMs >= quietMaxMs || waits.length === 0;
    if (isDecided) this.#suspicion = undefined;
    if (leaves) {
      this.isUp = false;
      this.#leftAtMs = nowMs;
      this.avoid(nowMs, true);
    }
    const lossyMs = this.#lossyUntilMs - nowMs;
    const verdicts = waits.map((wait) => {
      const verdict = wait.advance(elapsedMs, this.#answers);
      const isLate = wait.isLate(slowMs, lossyMs > 0);
      if (isLate && !isDecided && lossyMs < quietMaxMs / 2) this.#suspicion ??= { ageMs: 0 };
      if (isLate && (isDecided || lossyMs > 0)) wait.postpone();
      return leaves && wait.mayMove ? "move" : (verdict ?? (isLate && lossyMs > 0 ? "balance" : undefined));
    });
    const hasLost = waits.some(({ isLost }) => isLost);
    return { verdicts, leaves, probe: this.#nextProbe(nowMs, hasLost) };
  }

  #nextProbe(nowMs: number, hasLost: boolean): Effects["probe"] {
    const suspicion = this.#suspicion;
    if (suspicion) {
      const { ageMs, otherFineAtMs } = suspicion;
      suspicion.ageMs += tickMs;
      if (ageMs === 0) return "self";
      // In each tick at first, and then once a second.
      if (!otherFineAtMs && (ageMs < lateMs || ageMs % lateMs === 0)) return "other";
    }
    if (!hasLost) {
      this.#lostProbes = 0;
      return suspicion ? undefined : "end";
    }
    // In a Worker, each call has its own timer.
    const pauseMs = (tickMs / 2) * 2 ** (isPage() ? Math.max(this.#lostProbes + 1 - pageProbesMax, 0) : 0);
    if (Math.abs(nowMs - this.#probedAtMs) < Math.min(pauseMs, quietMaxMs)) return undefined;
    this.#probedAtMs = nowMs;
    this.#lostProbes += 1;
    return "self";
  }
}

/** The silence of one try. Its limits are values of `#silentMs`. */
export class Wait {
  readonly mayMove: boolean;
  readonly #mayCopy: boolean;
  readonly #waitMs: number;
  #silentMs = 0;
  /** The silence that doesn't make the try late. */
  #graceMs: number;
  #backoffMs = 0;
  #lostMs = Infinity;
  #failMs = Infinity;
  /** Whether an answered probe lets a lost try wait on. Otherwise its response is known to be overdue. */
  #isPatient: boolean;
  #hasFrames = false;
  #answers = 0;

  /** @param waitMs The time for which the request lets the node hold its response. */
  constructor(mayMove: boolean, mayCopy: boolean, waitMs: number | undefined, bytes = 0) {
    this.mayMove = mayMove;
    this.#mayCopy = mayCopy;
    this.#waitMs = waitMs ?? 0;
    this.#graceMs = this.#waitMs + uploadMs(bytes);
    this.#isPatient = mayCopy || waitMs === undefined;
  }

  get isLost(): boolean {
    return this.#silentMs >= this.#lostMs;
  }

  /** The request has left by `fetch`. @param isSuspect Whether its connection may well be dead. */
  sent(bytes = 0, isSuspect = false): void {
    const usualMs = Math.max(quietMaxMs, this.#waitMs + lateMs);
    this.#lostMs = this.#silentMs + Math.min(usualMs, isSuspect ? lateMs / 2 + uploadMs(bytes) : usualMs);
    this.#failMs = this.#silentMs + Math.max(silenceMaxMs, usualMs + quietMaxMs);
  }

  /** A part of a unary response has arrived. */
  progressed(): void {
    this.#silentMs = 0;
    this.#isPatient = this.#mayCopy;
    this.sent();
  }

  /** A tail awaits its first frame. Its reader notices a dead connection. @param moved See `Health.movedTails`. */
  opened(moved: number): void {
    this.#graceMs += (lateMs / 2) * (2 ** Math.max(moved - 2, 0) - 1);
    this.#lostMs = this.#failMs = Infinity;
  }

  /** A tail has got a frame or a part of one, and awaits the next. */
  framed(isLive = false, isBatch = false): void {
    if (isBatch) this.#backoffMs = 0;
    this.#hasFrames = true;
    this.#silentMs = 0;
    this.#graceMs = Math.min(isLive ? this.#backoffMs : Infinity, quietMaxMs - lateMs);
  }

  /** @param answers The number of probes that the node has answered. */
  advance(elapsedMs: number, answers: number): Verdict | undefined {
    const isAnswered = this.isLost && this.#answers < answers;
    this.#answers = answers;
    this.#silentMs += this.#silentMs > 0 ? elapsedMs : tickMs;
    if (isAnswered) {
      this.#lostMs = 2 * this.#silentMs + quietMaxMs;
      if (this.#isPatient) this.#failMs = this.#lostMs + silenceMaxMs;
    }
    if (this.#silentMs >= this.#failMs) return this.isLost ? "silence" : "lose";
    return isAnswered ? "resend" : undefined;
  }

  isLate(slowMs: number, isLossy: boolean): boolean {
    // A pause between a tail's frames is more likely its writer's.
    const minMs = isLossy && !this.#hasFrames ? lateMs / 2 : lateMs;
    return this.mayMove && this.#silentMs >= this.#graceMs + Math.max(minMs, slowMs);
  }

  /** Lets a late try wait on, twice as long as the last time. */
  postpone(): void {
    this.#graceMs = this.#silentMs + this.#backoffMs;
    this.#backoffMs = 2 * this.#backoffMs + lateMs;
  }
}

function uploadMs(bytes: number): number {
  return Math.floor(bytes / uploadBytesPerTick) * tickMs;
}
