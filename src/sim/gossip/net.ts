/**
 * Gossiping processes and the network between them, in virtual time. Messages are lost, duplicated, delayed and
 * reordered. Links fail. Processes are killed, paused, and restarted at other addresses. The seed determines
 * everything.
 * @module
 */
import { messageBytes } from "../../gossip/message-size.ts";
import type { GossipSettings } from "../../gossip/settings.ts";
import { createGossip, type Gossip } from "../../gossip/state.ts";
import { step, wakeAtMs } from "../../gossip/step.ts";
import type { Conflict, Effect, Input, MemberEvent, Message, NodeId } from "../../gossip/types.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { Timeline } from "../common/timeline.ts";

/** Behavior of the network: probabilities and milliseconds. */
export interface NetConditions {
  readonly loss: number;
  readonly doubled: number;
  readonly delayMinMs: number;
  readonly delayMaxMs: number;
}

/** One process of a node. */
export interface Process {
  readonly id: NodeId;
  readonly address: string;
  readonly gossip: Gossip;
  state: "runs" | "paused" | "ended";
  /** Messages that arrived during a pause. */
  readonly unread: Message[];
  /** The members that are present according to this process's events. */
  readonly reported: Set<NodeId>;
  /** Time of its next timer. */
  wakeMs: number;
  readonly sent: Traffic;
}

/** Messages and bytes that a process has sent. */
export interface Traffic {
  messages: number;
  bytes: number;
}

/** Callbacks that report what happens in the network. */
export interface NetWatch {
  readonly trace?: ((line: string) => void) | undefined;
  readonly onEvent?: (process: Process, event: MemberEvent) => void;
  readonly onConflict?: (process: Process, conflict: Conflict) => void;
}

/** Maximum number of messages that wait for a paused process, as in a socket buffer. */
const unreadMax = 200;

export class GossipNet {
  readonly timeline: Timeline;
  readonly processes: Process[] = [];
  readonly settings: GossipSettings;
  conditions: NetConditions;
  /** Whether the link from one node to another has failed. */
  isCut: (from: NodeId, to: NodeId) => boolean = () => false;
  /** Number of messages to addresses without a process. */
  readonly toNobody = new Map<string, number>();
  /** The largest message so far. */
  largestBytes = 0;
  readonly #random: SimRandom;
  readonly #watch: NetWatch;
  readonly #byAddress = new Map<string, Process>();

  constructor(
    of: { timeline: Timeline; random: SimRandom; settings: GossipSettings; conditions: NetConditions } & NetWatch,
  ) {
    this.timeline = of.timeline;
    this.settings = of.settings;
    this.conditions = of.conditions;
    this.#random = of.random;
    this.#watch = of;
  }

  /** Processes that are running or paused. */
  get living(): Process[] {
    return this.processes.filter(({ state }) => state !== "ended");
  }

  /** Starts a process. @param seeds The addresses that the process contacts to join the cluster. */
  start(id: NodeId, address: string, seeds: readonly string[]): Process {
    must(!this.#byAddress.has(address), `two processes at ${address}`);
    const random = this.#random.fork();
    const gossip = createGossip({
      settings: this.settings,
      cluster: "sim",
      id,
      peerAddress: address,
      tags: { apiAddress: `${address}0`, region: "here", role: "voter", version: "1" },
      random: () => random.fraction(),
      nowMs: this.timeline.nowMs,
    });
    const process: Process = {
      id,
      address,
      gossip,
      state: "runs",
      unread: [],
      reported: new Set(),
      wakeMs: Number.POSITIVE_INFINITY,
      sent: { messages: 0, bytes: 0 },
    };
    this.processes.push(process);
    this.#byAddress.set(address, process);
    this.#trace(process, `starts at ${address}`);
    this.input(process, { kind: "seeds", nowMs: this.timeline.nowMs, addresses: seeds });
    return process;
  }

  /** Kills a process. */
  kill(process: Process): void {
    this.#trace(process, "is killed");
    this.#end(process);
  }

  /** Pauses a process. Its incoming messages are queued until it resumes. */
  pause(process: Process, forMs: number): void {
    if (process.state !== "runs") return;
    this.#trace(process, `is paused for ${Math.round(forMs)} ms`);
    process.state = "paused";
    this.timeline.after(forMs, () => this.#resume(process));
  }

  /** Steps a process with an input, and runs the effects. */
  input(process: Process, input: Input): void {
    for (const effect of step(process.gossip, input)) this.#run(process, effect);
    if (process.state === "runs") this.#wakeLater(process);
  }

  /** Runs for some virtual time. */
  run(forMs: number): void {
    const untilMs = this.timeline.nowMs + forMs;
    let isOver = false;
    this.timeline.after(forMs, () => {
      isOver = true;
    });
    while (!isOver) this.timeline.step();
    must(this.timeline.nowMs === untilMs, "the timeline did not stop at the requested time");
  }

  #resume(process: Process): void {
    if (process.state !== "paused") return;
    this.#trace(process, "resumes");
    process.state = "runs";
    const nowMs = this.timeline.nowMs;
    // Timers fire before sockets are read. This is the worse of the two possible orders for the protocol.
    this.input(process, { kind: "tick", nowMs });
    for (const message of process.unread.splice(0)) this.#deliver(process, message);
  }

  #end(process: Process): void {
    process.state = "ended";
    this.#byAddress.delete(process.address);
  }

  #wakeLater(process: Process): void {
    const wakeMs = Math.max(wakeAtMs(process.gossip), this.timeline.nowMs);
    if (wakeMs >= process.wakeMs) return;
    process.wakeMs = wakeMs;
    this.timeline.after(wakeMs - this.timeline.nowMs, () => {
      if (process.wakeMs !== wakeMs) return;
      process.wakeMs = Number.POSITIVE_INFINITY;
      if (process.state === "runs") this.input(process, { kind: "tick", nowMs: this.timeline.nowMs });
    });
  }

  #run(process: Process, effect: Effect): void {
    switch (effect.kind) {
      case "send":
        this.#send(process, effect.to, effect.message);
        break;
      case "event":
        this.#checkEvent(process, effect.event);
        this.#watch.onEvent?.(process, effect.event);
        break;
      case "conflict": {
        const { otherAddress, heldBy } = effect.conflict;
        this.#trace(process, `reports a name conflict with ${otherAddress}, held by ${heldBy}`);
        this.#watch.onConflict?.(process, effect.conflict);
        break;
      }
      case "limitReached":
        this.#trace(process, `drops ${effect.reached.what}: ${effect.reached.limit}`);
        break;
      case "gone":
        this.#trace(process, "has left");
        this.#end(process);
        break;
    }
  }

  /** Checks that joins and departures of a member alternate. Consumers of the events rely on that. */
  #checkEvent(process: Process, event: MemberEvent): void {
    const { id } = event.member;
    this.#trace(process, `reports ${event.kind} of ${id} at ${event.member.peerAddress}`);
    must(id !== process.id, `${process.id} reports ${event.kind} of itself`);
    const isThere = process.reported.has(id);
    must(
      isThere === (event.kind !== "join"),
      `${process.id} reports ${event.kind} of ${id}, which ${isThere ? "is already" : "is not"} a member`,
    );
    if (event.kind === "join") process.reported.add(id);
    else if (event.kind !== "update") process.reported.delete(id);
  }

  #send(from: Process, to: string, message: Message): void {
    const bytes = messageBytes(message);
    const { packetMaxBytes, pageMaxBytes } = this.settings;
    const maxBytes = message.kind.startsWith("sync") ? pageMaxBytes : packetMaxBytes;
    must(bytes <= maxBytes, `a ${message.kind} of ${bytes} bytes exceeds the limit of ${maxBytes}`);
    this.largestBytes = Math.max(this.largestBytes, bytes);
    from.sent.messages += 1;
    from.sent.bytes += bytes;
    const { loss, doubled, delayMinMs, delayMaxMs } = this.conditions;
    const random = this.#random;
    if (!this.#byAddress.has(to)) this.toNobody.set(to, (this.toNobody.get(to) ?? 0) + 1);
    for (let copies = random.chance(doubled) ? 2 : 1; copies > 0; copies--) {
      if (random.chance(loss)) continue;
      this.timeline.after(delayMinMs + random.fraction() * (delayMaxMs - delayMinMs), () => {
        const there = this.#byAddress.get(to);
        if (!there || this.isCut(from.id, there.id)) return;
        if (there.state === "runs") this.#deliver(there, message);
        else if (there.unread.length < unreadMax) there.unread.push(message);
      });
    }
  }

  #deliver(process: Process, message: Message): void {
    if (this.#watch.trace) this.#trace(process, `<- ${message.sender.id} ${messageText(message)}`);
    this.input(process, { kind: "message", nowMs: this.timeline.nowMs, message });
  }

  #trace({ id }: Process, what: string): void {
    this.#watch.trace?.(`${this.timeline.nowMs.toFixed(0).padStart(8)} ms  ${id} ${what}`);
  }
}

function messageText(message: Message): string {
  const { kind, sender, ...rest } = message;
  const short = JSON.stringify(rest, (key, value) => (key === "info" ? `${value.id}@${value.peerAddress}` : value));
  return `${kind} (incarnation ${sender.incarnation}) ${short}`;
}
