/**
 * A simulated gossip cluster with faults. It tracks the processes and the membership view that each should have, and
 * checks invariants: for example, that no healthy member is declared dead.
 * @module
 */

import type { GossipSettings } from "../../gossip/settings.ts";
import type { Conflict, MemberEvent, NodeId } from "../../gossip/types.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { Timeline } from "../common/timeline.ts";
import type { Tally } from "../storage/disk.ts";
import { GossipNet, type NetConditions, type Process } from "./net.ts";

export interface WorldOptions {
  readonly timeline: Timeline;
  readonly random: SimRandom;
  readonly settings: GossipSettings;
  /** Behavior of the network between faults. */
  readonly conditions: NetConditions;
  readonly trace?: ((line: string) => void) | undefined;
}

/** How long a network fault may still have effects after it has ended. */
const aftermathMs = 60_000;

/** Interval at which the seeds' host names are resolved again. */
export const resolveMs = 10_000;

export class GossipWorld {
  readonly net: GossipNet;
  readonly random: SimRandom;
  readonly tally: Tally = new Map();
  readonly conditions: NetConditions;
  /** The events of all processes, in order. */
  readonly history: string[] = [];
  /**
   * Like `history`, but without the events of displaced processes: those that lost their node id to another process.
   * They receive no rumors, and so may declare a healthy member dead.
   */
  readonly historyOfHolders: string[] = [];
  readonly #conflicts = new Map<Process, number[]>();
  /** For each node, the time until which it was unhealthy: it had no process, a paused process, or more than one. */
  readonly #unhealthyUntilMs = new Map<NodeId, number>();
  /** The end of the last pause of each process. */
  readonly #pausedUntilMs = new Map<Process, number>();
  /** For each process and each member that it reported as gone: the member's incarnation in that report. */
  readonly #gone = new Map<string, number>();
  #networkFaultyUntilMs = Number.NEGATIVE_INFINITY;
  #seedsAreGiven = true;
  #lastAddress = 0;
  #lastId = 0;

  constructor({ timeline, random, settings, conditions, trace }: WorldOptions) {
    this.random = random;
    this.conditions = conditions;
    this.net = new GossipNet({
      timeline,
      random: random.fork(),
      settings,
      conditions,
      trace,
      onEvent: (process, event) => this.#onEvent(process, event),
      onConflict: (process, conflict) => this.#onConflict(process, conflict),
    });
    this.#resolveAgain();
  }

  get nowMs(): number {
    return this.net.timeline.nowMs;
  }

  /** The addresses that the seeds' host names resolve to. */
  get seeds(): string[] {
    if (!this.#seedsAreGiven) return [];
    return this.net.living.slice(0, 3).map(({ address }) => address);
  }

  /** From now on, the seeds' host names resolve to no addresses. Lost members must be found without seeds. */
  forgetSeeds(): void {
    this.#seedsAreGiven = false;
    this.#giveSeeds();
  }

  count(what: string): void {
    this.tally.set(what, (this.tally.get(what) ?? 0) + 1);
  }

  /** Starts a new node. */
  startNew(): Process {
    this.#lastId += 1;
    return this.start(`n${this.#lastId}`);
  }

  /** Starts a process of a node, at a new address or at one of its old ones. */
  start(id: NodeId, address = this.#newAddress()): Process {
    this.markUnhealthy(id);
    return this.net.start(id, address, this.seeds);
  }

  /** Pauses a process. It may be declared dead meanwhile. */
  pause(process: Process, forMs: number): void {
    this.markUnhealthy(process.id, this.nowMs + forMs);
    this.#pausedUntilMs.set(process, this.nowMs + forMs);
    this.net.pause(process, forMs);
  }

  /** Marks a node as unhealthy. Until `aftermathMs` after `untilMs`, declaring it dead is not a violation. */
  markUnhealthy(id: NodeId, untilMs = this.nowMs): void {
    this.#unhealthyUntilMs.set(id, Math.max(untilMs, this.#unhealthyUntilMs.get(id) ?? untilMs));
  }

  /** Marks the network as faulty until `untilMs`. */
  markNetworkFaulty(untilMs: number): void {
    this.#networkFaultyUntilMs = Math.max(this.#networkFaultyUntilMs, untilMs);
  }

  /**
   * For each node id, the process that should hold it: the oldest process with that id. Processes that started within
   * one message delay of each other can't tell which is older, so among them the current holder keeps the id.
   */
  holders(): Map<NodeId, Process> {
    const oldest = new Map<NodeId, Process>();
    const holders = new Map<NodeId, Process>();
    for (const process of this.net.living) {
      const { id, gossip } = process;
      const first = oldest.get(id) ?? process;
      oldest.set(id, first);
      const isTied = this.#areTied(first, process);
      const isHeld = holders.get(id)?.gossip.standing.kind === "member";
      if (process === first || (isTied && !isHeld && gossip.standing.kind === "member")) holders.set(id, process);
    }
    return holders;
  }

  /**
   * The node ids whose holder may still change, because an older process started within one message delay of the
   * holder.
   */
  idsToSettle(): Set<NodeId> {
    const holders = this.holders();
    const ids = this.net.living.filter((process) => {
      const holder = holders.get(process.id);
      return holder !== undefined && holder !== process && this.#areTied(process, holder);
    });
    return new Set(ids.map(({ id }) => id));
  }

  /** Describes the first incorrect membership view. Undefined if all views are correct. */
  disagreement(): string | undefined {
    const holders = this.holders();
    for (const process of this.net.living) {
      const { id, gossip } = process;
      const holds = holders.get(id) === process;
      const standing = holds ? "member" : "displaced";
      if (gossip.standing.kind !== standing)
        return `${id} at ${process.address} is ${gossip.standing.kind}, not ${standing}`;
      for (const other of holders.values()) {
        if (other.id === id) continue;
        const member = gossip.view.members.get(other.id);
        if (!member) return `${id} at ${process.address} does not see ${other.id}`;
        if (member.info.instance !== other.gossip.self.instance) return `${id} sees another process as ${other.id}`;
        if (member.info.peerAddress !== other.address) return `${id} sees ${other.id} at ${member.info.peerAddress}`;
        if (member.standing.kind !== "alive") return `${id} suspects ${other.id}`;
      }
      const gone = [...gossip.view.members.keys()].find((seen) => !holders.has(seen));
      if (gone !== undefined) return `${id} sees ${gone}, which is gone`;
      must(process.reported.size === gossip.view.size, `the events of ${id} do not match its view`);
    }
    return undefined;
  }

  /**
   * Checks that each process that lost its node id to another process has reported a conflict. The holder need not have
   * reported the conflict, because its rival may not have pinged it yet.
   */
  checkConflictsReported(): void {
    const holders = this.holders();
    for (const process of this.net.living) {
      if (holders.get(process.id) === process) continue;
      must(
        this.#conflicts.has(process),
        `${process.id} at ${process.address} lost its name without reporting a conflict`,
      );
      this.count("twin displaced");
    }
  }

  /**
   * Checks that rumors are no longer sent once all members know them. A member without peers is exempt, because it
   * can't send its rumors.
   */
  checkRumorsEnd(): void {
    for (const { id, gossip } of this.net.living) {
      must(
        gossip.view.size === 0 || gossip.broadcasts.size === 0,
        `${id} is still broadcasting ${gossip.broadcasts.size} rumors`,
      );
    }
  }

  /** Checks that no messages are sent to the former addresses of a running node. */
  checkAddresses(): void {
    const left = new Set(this.net.living.map(({ id }) => id));
    const stale = new Set(this.net.processes.filter(({ id }) => left.has(id)).map(({ address }) => address));
    for (const address of this.net.toNobody.keys()) {
      must(!stale.has(address), `messages are still sent to ${address}, although its node has moved`);
    }
  }

  #onEvent(process: Process, event: MemberEvent): void {
    const { kind, member } = event;
    this.count(`event ${kind}`);
    const line = `${this.nowMs} ${process.id} ${kind} ${member.id}`;
    this.history.push(line);
    const isHolder = this.holders().get(process.id) === process;
    if (isHolder) this.historyOfHolders.push(line);
    const subject = this.net.living.find(({ gossip }) => gossip.self.instance === member.instance);
    switch (kind) {
      case "fail":
      case "leave":
        this.#gone.set(goneKey(process, member.id), event.incarnation);
        if (kind === "fail" && subject && isHolder) this.#checkFalsePositive(process, member.id);
        break;
      case "join":
        this.#checkRevival(process, event);
        break;
      case "update":
        if (subject) this.#checkOlderKeepsName(process, subject);
        break;
    }
  }

  /** A member that was reported gone comes back only with a new incarnation. */
  #checkRevival(process: Process, { member, incarnation }: MemberEvent): void {
    const gone = this.#gone.get(goneKey(process, member.id)) ?? -1;
    must(
      incarnation > gone,
      `${process.id} revives ${member.id} at incarnation ${incarnation}, but it was gone at ${gone}`,
    );
  }

  /** In a healthy network, a running process never loses its node id to a younger process. */
  #checkOlderKeepsName(process: Process, subject: Process): void {
    const elder = this.holders().get(subject.id);
    if (!elder || elder === subject || elder.gossip.standing.kind !== "member" || !this.#isCalm) return;
    const hasRun = this.nowMs - Math.max(elder.gossip.startedMs, this.#pausedUntilMs.get(elder) ?? 0) > aftermathMs;
    must(
      !hasRun,
      `${process.id} gives the name ${subject.id} to ${subject.address}, although ${elder.address} holds it`,
    );
  }

  #areTied(older: Process, younger: Process): boolean {
    const apartMs = younger.gossip.startedMs - older.gossip.startedMs;
    return apartMs >= 0 && apartMs <= this.conditions.delayMaxMs;
  }

  get #isCalm(): boolean {
    return this.nowMs - this.#networkFaultyUntilMs > aftermathMs;
  }

  #checkFalsePositive(process: Process, id: NodeId): void {
    this.count("living member declared dead");
    const isHealthy = this.nowMs - (this.#unhealthyUntilMs.get(id) ?? Number.NEGATIVE_INFINITY) > aftermathMs;
    must(
      !this.#isCalm || !isHealthy,
      `${process.id} declares ${id} dead, although that member and the network are healthy`,
    );
  }

  #onConflict(process: Process, { heldBy }: Conflict): void {
    this.count(`conflict reported, name held by ${heldBy}`);
    const reportsMs = this.#conflicts.get(process) ?? [];
    const last = reportsMs.at(-1) ?? Number.NEGATIVE_INFINITY;
    must(this.nowMs - last >= this.net.settings.conflictIntervalMs, `${process.id} reports conflicts too often`);
    this.#conflicts.set(process, [...reportsMs, this.nowMs]);
    const hasTwin = this.net.processes.filter(({ id }) => id === process.id).length > 1;
    must(hasTwin, `${process.id} reports a name conflict, but no other process ever had its id`);
  }

  #newAddress(): string {
    this.#lastAddress += 1;
    return `a${this.#lastAddress}:1`;
  }

  #giveSeeds(): void {
    for (const process of this.net.living) {
      if (process.state !== "runs") continue;
      this.net.input(process, { kind: "seeds", nowMs: this.nowMs, addresses: this.seeds });
    }
  }

  #resolveAgain(): void {
    this.#giveSeeds();
    this.net.timeline.after(resolveMs, () => this.#resolveAgain());
  }
}

function goneKey({ address, gossip }: Process, id: NodeId): string {
  return `${address} ${gossip.self.instance} ${id}`;
}
