/**
 * A cluster in one process and in virtual time: its nodes, the messages between them, and the output of the script.
 * @module
 */
import { present } from "../../base/assert.ts";
import type { Effect, RaftEvent } from "../effects.ts";
import { upstreamOf } from "../group.ts";
import {
  type FollowerMessage,
  type LeaderMessage,
  lanSettings,
  type NodeId,
  type RaftSettings,
  type ReplicaId,
} from "../types.ts";
import { nothing } from "./batches.ts";
import { describeMessage } from "./describe.ts";
import { hex, Invariants } from "./invariants.ts";
import { Machine, type World } from "./machine.ts";
import { type Cargo, kindOf, Network, type Parcel } from "./network.ts";
import { Sessions } from "./sessions.ts";

/** Events that are printed only if the script traces them. */
const quietEvents: ReadonlySet<RaftEvent> = new Set<RaftEvent>([
  "adopted a term",
  "requested pre-votes",
  "started an election",
  "follows",
  "lost its leader",
  "granted a pre-vote",
  "granted a vote",
  "voted unasked",
  "diverged",
  "truncated its log",
  "must restart at a checkpoint",
  "rejected a pre-vote: a leader is alive",
  "rejected a pre-vote: the log is behind",
  "rejected a pre-vote: the term is old",
  "committed",
  "answered a read",
  "rejected a read",
  "rejected a vote: given to another candidate",
  "rejected a vote: the log is behind",
  "rejected a vote: the term is old",
  "leadership transfer failed",
  "transferred leadership",
  "follows a replica that does not lead",
  "changed voters",
  "rejected a change of voters",
]);

/** Describes a forged message, for the script command `say`. */
interface Untrue {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly kind: string;
  readonly group: number;
  readonly end: number;
  /** The replica for which the node claims to fetch. By default, its own. */
  readonly as: ReplicaId | undefined;
}

export class Cluster implements World {
  nowMs = 0;
  settings: RaftSettings = lanSettings;
  readonly network = new Network();
  readonly invariants = new Invariants();
  readonly machines = new Map<NodeId, Machine>();
  readonly #sessions = new Sessions(this.network, this.machines);
  /** Kinds of messages that are printed, or `events`. */
  readonly traced = new Set<string>();
  #lines: string[] = [];
  #reads = 0;
  /** The commit index at the start of each read. */
  readonly #readFloors = new Map<number, number>();

  machine(node: NodeId): Machine {
    return present(this.machines.get(node), `there is a node ${node}`);
  }

  add(node: NodeId): Machine {
    const machine = new Machine(node, this);
    this.machines.set(node, machine);
    return machine;
  }

  /** Returns the lines printed since the last call. */
  takeLines(): string[] {
    const lines = this.#lines;
    this.#lines = [];
    return lines;
  }

  print(line: string, group = 1): void {
    this.#lines.push(group === 1 ? line : `group ${group}: ${line}`);
  }

  /** A client reads from a node. @param asker The node that the client called, if it asks for the read index. */
  read(node: NodeId, group: number, asker?: NodeId): void {
    const g = asker === undefined ? undefined : this.machine(asker).raft?.group(group);
    const witness = g && { replica: g.self, term: g.term };
    this.#reads += 1;
    this.#readFloors.set(this.#reads, this.invariants.committed(group));
    this.machine(node).stepGroup(group, { kind: "linearize", read: this.#reads, witness });
  }

  /** Delivers all messages, and those that result from them. No time passes. */
  settle(): void {
    for (let i = 0; i < 10_000; i++) {
      const parcel = this.network.next();
      if (!parcel) return;
      this.deliver(parcel);
    }
    throw new Error("the exchange of messages never ends");
  }

  /** Lets time pass. @param flowing Whether messages arrive meanwhile. */
  pass(ms: number, flowing: boolean): void {
    const endMs = this.nowMs + ms;
    if (flowing) this.settle();
    while (this.passToNext(endMs)) if (flowing) this.settle();
    this.nowMs = endMs;
  }

  /** Lets time pass until the next timer. Returns false if there is none before `endMs`. */
  passToNext(endMs: number): boolean {
    const running = [...this.machines.values()].filter(({ raft }) => raft);
    const due = [...running.map(({ wakeAtMs }) => wakeAtMs), this.#sessions.nextMs];
    const nextMs = Math.min(...due);
    if (nextMs > endMs) return false;
    this.nowMs = Math.max(nextMs, this.nowMs);
    this.#sessions.giveUpOpening(this.nowMs);
    for (const machine of running) {
      if (machine.wakeAtMs > this.nowMs) continue;
      machine.step({ kind: "tick" });
      if (machine.wakeAtMs <= this.nowMs) throw new Error(`${machine.node} sets a timer in the past`);
    }
    return true;
  }

  /** Ends a node's process. Its peers notice when their sessions break. */
  kill(node: NodeId): void {
    this.machine(node).kill();
    this.network.drop(({ to, cargo }) => to === node && cargo.lane !== "call" && !("control" in cargo));
    this.#sessions.processDied(node);
  }

  /** Breaks a session: both nodes notice, and the messages in flight are lost. */
  reset(follower: NodeId, leader: NodeId): void {
    this.#sessions.reset(follower, leader);
  }

  /** Delivers a message. */
  deliver(parcel: Parcel): void {
    const { from, to, cargo } = parcel;
    const machine = this.machine(to);
    if ("message" in cargo && this.#isTraced(parcel)) {
      this.print(
        `${from} -> ${to} ${describeMessage(cargo.message)}`,
        "group" in cargo.message ? cargo.message.group : 1,
      );
    }
    if (cargo.lane === "call") {
      if (machine.raft) machine.step({ kind: "called", from, calls: [cargo.message] });
      return;
    }
    const { session } = cargo;
    if (cargo.lane === "up") {
      if (!("message" in cargo)) {
        this.#sessions.arrivedAtLeader(session, cargo.control);
        return;
      }
      if (!session.leaderIsOpen) this.#sessions.sendClose(session);
      // The process ended the session, but may still read the messages in flight.
      if (machine.raft && session.acceptedBy === machine.folder.incarnation) {
        machine.step({ kind: "fromFollower", hello: session.hello, messages: [cargo.message] });
      }
      return;
    }
    const { number } = session.hello;
    if (!("message" in cargo)) this.#sessions.arrivedAtFollower(session, cargo.control);
    else if (machine.raft && session.followerIsOpen) {
      machine.step({ kind: "fromLeader", node: from, number, messages: [machine.verified(cargo.message)] });
    }
  }

  /** Forges a message that a correct node wouldn't send, such as one with a wrong log end. */
  untrue({ from, to, kind, group, end, as }: Untrue): Parcel {
    const { term, self } = present(this.machine(from).raft?.group(group), `${from} runs`);
    if (kind === "diverged" || kind === "restart") {
      const session = present(this.#sessions.between(to, from), `${to} follows ${from}`);
      const follower = present(this.machine(to).raft?.group(group), `${to} runs`);
      const id = upstreamOf(follower)?.id ?? 0;
      const message: LeaderMessage =
        kind === "diverged"
          ? { kind, group, term, id, atTerm: term, end }
          : { kind, group, term, id, base: end, before: nothing };
      return { from, to, cargo: { lane: "down", session, message } };
    }
    const session = present(this.#sessions.between(from, to), `${from} follows ${to}`);
    const ends = { group, term, durable: end, credit: 1 };
    const other = present(this.machine(to).raft?.group(group), `${to} runs`);
    const before = end === other.log.end ? other.log.before : { ...nothing, term };
    const place = { id: 0, replica: as ?? self, next: end, before, committedOnly: false, leaving: false };
    const message: FollowerMessage = kind === "ack" ? { kind: "ack", ...ends } : { kind: "fetch", ...ends, ...place };
    return { from, to, cargo: { lane: "up", session, message } };
  }

  /** Executes an effect that concerns other nodes. */
  perform(machine: Machine, effect: Effect): void {
    const { node } = machine;
    switch (effect.kind) {
      case "event":
        if (!quietEvents.has(effect.event) || this.traced.has("events")) {
          this.print(`${node} ${effect.event}, term ${effect.term}`, effect.group);
        }
        return;
      case "commit":
        if (machine.raft?.group(effect.group)?.role.kind === "leader") this.#printCommit(node, effect);
        return;
      case "answerRead":
        this.#checkRead(effect.read, effect.index, node);
        this.print(`${node} answers the read from the batches below ${effect.index}`, effect.group);
        return;
      case "rejectRead":
        this.print(`${node} rejects the read: ${effect.why}`, effect.group);
        return;
      case "changed":
        this.print(`${node} ${outcome(effect.rejection, "changed the voters", effect.outcomeUnknown)}`, effect.group);
        return;
      case "transferred":
        this.print(`${node} ${outcome(effect.rejection, "transferred leadership", false)}`, effect.group);
        return;
      case "openSession":
        this.#sessions.open(machine, effect.to, effect.number, this.nowMs);
        return;
      case "closeSession":
        this.#sessions.closeByFollower(this.#sessions.toLeader(node, effect.to, effect.number));
        return;
      case "endSession":
        this.#sessions.closeByLeader(this.#sessions.toFollower(effect.hello));
        return;
      case "toLeader": {
        const session = this.#sessions.toLeader(node, effect.to, effect.number);
        for (const message of effect.messages) {
          if (session) this.#send(machine, effect.to, { lane: "up", session, message });
        }
        return;
      }
      case "toFollower": {
        const session = this.#sessions.toFollower(effect.hello);
        for (const message of effect.messages) {
          if (session) this.#send(machine, session.follower, { lane: "down", session, message });
        }
        return;
      }
      case "call":
        for (const message of effect.calls) {
          this.invariants.called(message);
          this.#send(machine, effect.to, { lane: "call", message });
        }
        return;
      default:
        throw new Error(`no machine executes "${effect.kind}"`);
    }
  }

  /** Checks all invariants. */
  stepped(): void {
    const groups = new Set([...this.machines.values()].flatMap(({ folder }) => folder.groups()));
    for (const group of groups) {
      const seen = [...this.machines.values()].flatMap((machine) => {
        const found = machine.raft?.group(group);
        return found ? [{ group: found, log: machine.written(group) }] : [];
      });
      this.invariants.check(group, seen, (replica, index) => this.#durable(group, replica, index));
    }
  }

  /** Sends a message. The term that it carries must be durable. */
  #send({ node: from, folder }: Machine, to: NodeId, cargo: Extract<Cargo, { message: object }>): void {
    const { message } = cargo;
    if ("group" in message && folder.groups().includes(message.group)) {
      this.invariants.sent(message, from, folder.kept(message.group).term);
    }
    this.network.send({ from, to, cargo });
  }

  /** Prints only the last one of several commits. */
  #printCommit(node: NodeId, { group, index }: Extract<Effect, { kind: "commit" }>): void {
    const last = this.#lines.at(-1);
    const prefix = `${node} commits to `;
    if (last?.startsWith(group === 1 ? prefix : `group ${group}: ${prefix}`)) this.#lines.pop();
    this.print(`${prefix}${index}`, group);
  }

  #durable(group: number, replica: ReplicaId, index: number): string | undefined {
    for (const machine of this.machines.values()) {
      if (!machine.folder.groups().includes(group) || machine.replica(group) !== replica) continue;
      const batch = machine.folder.log(group).find((one) => one.index === index);
      return batch && hex(batch.digest);
    }
    return undefined;
  }

  #checkRead(read: number, index: number, node: NodeId): void {
    const floor = present(this.#readFloors.get(read), "the read was asked for");
    if (index < floor)
      throw new Error(
        `${node} answers from the batches below ${index}, but ${floor} were committed when the read began`,
      );
  }

  #isTraced(parcel: Parcel): boolean {
    const kind = kindOf(parcel);
    if (this.traced.has(kind)) return true;
    return this.traced.has("messages") && kind !== "heartbeat" && kind !== "heartbeatResponse";
  }
}

function outcome(rejection: string | undefined, done: string, outcomeUnknown: boolean): string {
  if (rejection === undefined) return done;
  return `${outcomeUnknown ? "does not know whether it" : "has not"} ${done}: ${rejection}`;
}
