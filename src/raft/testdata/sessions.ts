/**
 * Opens and closes the sessions between the nodes of a script. Each side learns of a change by a message.
 * @module
 */
import { present } from "../../base/assert.ts";
import type { Hello } from "../inputs.ts";
import type { NodeId } from "../types.ts";
import type { Machine } from "./machine.ts";
import type { Network, Session } from "./network.ts";

/** How long a node waits for a session to open. */
const openTimeoutMs = 1000;

/** All sessions of a script, also closed ones. */
export class Sessions {
  readonly #network: Network;
  readonly #machines: ReadonlyMap<NodeId, Machine>;
  readonly #all: Session[] = [];
  readonly #openings: { session: Session; untilMs: number }[] = [];

  constructor(network: Network, machines: ReadonlyMap<NodeId, Machine>) {
    this.#network = network;
    this.#machines = machines;
  }

  /** When the first opening session times out, or Infinity. */
  get nextMs(): number {
    return Math.min(...this.#openings.map(({ untilMs }) => untilMs), Number.POSITIVE_INFINITY);
  }

  /** A follower opens a session. */
  open({ node, folder }: Machine, to: NodeId, number: number, nowMs: number): void {
    const hello: Hello = { from: node, disk: folder.disk, incarnation: folder.incarnation, number };
    const session: Session = {
      follower: node,
      leader: to,
      hello,
      followerIsOpen: true,
      leaderIsOpen: false,
      acceptedBy: 0,
    };
    this.#all.push(session);
    this.#openings.push({ session, untilMs: nowMs + openTimeoutMs });
    this.#network.send({ from: node, to, cargo: { lane: "up", session, control: "open" } });
  }

  /** Returns the session with that number. */
  toLeader(follower: NodeId, leader: NodeId, number: number): Session | undefined {
    return this.#all.find(
      (one) => one.follower === follower && one.leader === leader && one.hello.number === number && one.followerIsOpen,
    );
  }

  /** Returns the open session between two nodes. */
  between(follower: NodeId, leader: NodeId): Session | undefined {
    return this.#all.find((one) => one.follower === follower && one.leader === leader && one.leaderIsOpen);
  }

  /** Returns the session that a leader accepted. */
  toFollower(hello: Hello): Session | undefined {
    return this.#all.find((one) => one.hello === hello && one.leaderIsOpen);
  }

  giveUpOpening(nowMs: number): void {
    for (const { session, untilMs } of [...this.#openings]) {
      if (untilMs > nowMs) continue;
      this.#openingEnded(session);
      const { follower: from, leader: to } = session;
      this.#network.send({ from, to, cargo: { lane: "up", session, control: "close" } });
      this.#endAtFollower(session, false);
    }
  }

  /** The follower's process closes the session. */
  closeByFollower(session: Session | undefined): void {
    if (!session?.followerIsOpen) return;
    session.followerIsOpen = false;
    const { follower: from, leader: to } = session;
    this.#network.send({ from, to, cargo: { lane: "up", session, control: "close" } });
  }

  /** The leader's process closes the session. */
  closeByLeader(session: Session | undefined): void {
    if (!session?.leaderIsOpen) return;
    session.leaderIsOpen = false;
    this.sendClose(session);
  }

  /** Tells a follower that its session is closed. */
  sendClose(session: Session): void {
    const { leader: from, follower: to } = session;
    this.#network.send({ from, to, cargo: { lane: "down", session, control: "close" } });
  }

  /** Closes the sessions of a process that died. Its peers notice when the message reaches them. */
  processDied(node: NodeId): void {
    for (const session of this.#all) {
      if (session.follower === node) this.closeByFollower(session);
      if (session.leader === node) this.closeByLeader(session);
    }
  }

  /** Breaks a session. Both nodes notice, and the messages in flight are lost. */
  reset(follower: NodeId, leader: NodeId): void {
    for (const session of this.#all) {
      if (session.follower !== follower || session.leader !== leader) continue;
      this.#network.drop(({ cargo }) => cargo.lane !== "call" && cargo.session === session);
      this.#endAtLeader(session);
      this.#endAtFollower(session, false);
    }
  }

  arrivedAtLeader(session: Session, control: "open" | "close"): void {
    if (control === "close") {
      this.#endAtLeader(session);
      return;
    }
    const machine = this.#machine(session.leader);
    if (!machine.raft) {
      this.#openingEnded(session);
      this.#endAtFollower(session, true);
      return;
    }
    session.leaderIsOpen = true;
    session.acceptedBy = machine.folder.incarnation;
    const { leader: from, follower: to } = session;
    this.#network.send({ from, to, cargo: { lane: "down", session, control: "opened" } });
    machine.step({ kind: "accepted", hello: session.hello });
  }

  arrivedAtFollower(session: Session, control: "opened" | "close"): void {
    this.#openingEnded(session);
    if (control === "close") {
      this.#endAtFollower(session, false);
      return;
    }
    const machine = this.#machine(session.follower);
    if (machine.raft && session.followerIsOpen) {
      machine.step({ kind: "sessionOpened", to: session.leader, number: session.hello.number });
    }
  }

  /** Called when a session is open, or has failed to open. */
  #openingEnded(session: Session): void {
    const at = this.#openings.findIndex((opening) => opening.session === session);
    if (at >= 0) this.#openings.splice(at, 1);
  }

  #endAtLeader(session: Session): void {
    const { leader, hello } = session;
    if (!session.leaderIsOpen) return;
    session.leaderIsOpen = false;
    const machine = this.#machine(leader);
    if (machine.raft) machine.step({ kind: "ended", hello });
  }

  #endAtFollower(session: Session, refused: boolean): void {
    const { follower, leader, hello } = session;
    if (!session.followerIsOpen) return;
    session.followerIsOpen = false;
    const machine = this.#machine(follower);
    if (machine.raft) machine.step({ kind: "sessionClosed", to: leader, number: hello.number, refused });
  }

  #machine(node: NodeId): Machine {
    return present(this.#machines.get(node), `there is a node ${node}`);
  }
}
