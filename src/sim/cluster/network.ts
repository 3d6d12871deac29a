/**
 * The network between simulated nodes. A session is an ordered message stream between a follower's node and a leader's
 * node. A call is an unordered message outside sessions, such as a vote request. Links can fail in one or both
 * directions. A session's messages on a failed link arrive when the link works again, as with TCP, or are lost with
 * the session.
 * @module
 */
import type { Hello } from "../../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId, RaftCall } from "../../raft/types.ts";
import { hexOf } from "../../replica/core-batch.ts";
import type { PeerNet, StoredRange } from "../../replica/peer-net.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import type { SimRandom } from "../common/random.ts";
import type { Timeline } from "../common/timeline.ts";

/** A process on the network. Messages to a paused process are handled when it resumes. */
export interface Peer {
  readonly node: NodeId;
  readonly isAlive: boolean;
  readonly driver: RaftDriver;
  /** Runs work now, or when the process resumes. */
  run(work: () => void): void;
}

/** Behavior of the network. Times are milliseconds. */
export interface NetworkPlan {
  readonly delayMinMs: number;
  readonly delayMaxMs: number;
  /** Probability that a call is lost. */
  readonly lost: number;
  /** Probability that a call is delivered twice. */
  readonly doubled: number;
  /**
   * Probability that messages in flight still arrive after their session broke, perhaps after the next session opened.
   */
  readonly late: number;
  readonly slowLink?: SlowLink;
}

/** The link between one node and all others. */
export interface SlowLink {
  readonly node: NodeId;
  readonly kbitPerSecond: number;
  readonly roundTripMs: number;
}

/** Simulated batches are tiny. On a slow link, one in `largeBatchEvery` counts as this large. */
const largeBatchBytes = 100_000;
const largeBatchEvery = 16;
/** The interval at which the parts of a large message arrive. */
const partMs = 200;

/**
 * An ordered channel of a session. There is one lane from follower to leader, and there are two from leader to
 * follower: one for batches, and one for small messages.
 */
class Lane {
  lastMs = 0;
  readonly inFlight: { readonly arrive: () => void; readonly after: number }[] = [];
  arrived = 0;
  /** Number of messages that are held up, either by a failed link or (batches only) by earlier small messages. */
  held = 0;

  /** Number of messages sent so far. */
  get sent(): number {
    return this.arrived + this.inFlight.length;
  }
}

interface Session {
  readonly hello: Hello;
  readonly follower: Peer;
  readonly leader: Peer;
  readonly up: Lane;
  readonly down: Lane;
  readonly data: Lane;
  isOver: boolean;
  /** The session has ended, but messages in flight still arrive. */
  isLate: boolean;
  /** When a slow link will have carried the leader's messages so far. */
  busyUntilMs: number;
}

/** The event that is counted for each kind of message. */
export const messageNames: Readonly<Record<(FollowerMessage | LeaderMessage | RaftCall)["kind"], string>> = {
  fetch: "message: fetch",
  ack: "message: ack",
  unfetch: "message: unfetch",
  badBatch: "message: bad batch",
  heartbeatResponse: "message: heartbeat response",
  following: "message: following",
  batches: "message: batches",
  commit: "message: commit",
  diverged: "message: diverged",
  restart: "message: restart",
  notLeader: "message: not leader",
  notYet: "message: not yet",
  gone: "message: gone",
  disagree: "message: disagree",
  heartbeat: "message: heartbeat",
  vote: "call: vote",
  voted: "call: voted",
  lead: "call: lead",
  stepUp: "call: step up",
  outdated: "call: outdated",
};

/** Time after which an unanswered request for a session, or for a range of batches, fails. */
const openTimeoutMs = 1000;

export class SimNetwork {
  readonly #timeline: Timeline;
  readonly #random: SimRandom;
  readonly plan: NetworkPlan;
  readonly peers = new Map<NodeId, Peer>();
  readonly #cut = new Set<string>();
  readonly #heldCalls = new Map<string, (() => void)[]>();
  #sessions: Session[] = [];
  #losesCalls = true;
  readonly trace: ((line: string) => void) | undefined;
  readonly #count: (what: string) => void;

  constructor(options: {
    timeline: Timeline;
    random: SimRandom;
    plan: NetworkPlan;
    trace: ((line: string) => void) | undefined;
    count: (what: string) => void;
  }) {
    this.#timeline = options.timeline;
    this.#random = options.random;
    this.plan = options.plan;
    this.trace = options.trace;
    this.#count = options.count;
  }

  /** Cuts the link from one node to another. The opposite direction still works. */
  cut(from: NodeId, to: NodeId): void {
    this.#cut.add(linkOf(from, to));
  }

  /** Delays the calls from one node to another. Sessions use other connections, and still work. */
  holdCalls(from: NodeId, to: NodeId): void {
    const link = linkOf(from, to);
    if (!this.#heldCalls.has(link)) this.#heldCalls.set(link, []);
  }

  /** Delivers the delayed calls in random order. */
  releaseCalls(from: NodeId, to: NodeId): void {
    const link = linkOf(from, to);
    const held = this.#heldCalls.get(link) ?? [];
    this.#heldCalls.delete(link);
    for (const arrive of held) this.#timeline.after(this.#delay(), arrive);
  }

  /** Repairs a link, and delivers the waiting messages. */
  heal(from: NodeId, to: NodeId): void {
    if (!this.#cut.delete(linkOf(from, to))) return;
    for (const session of this.#sessions) {
      const { follower, leader } = session;
      if (follower.node === from && leader.node === to) this.#release(session, session.up);
      if (follower.node === to && leader.node === from) {
        this.#release(session, session.down);
        this.#release(session, session.data);
      }
    }
  }

  /** Repairs all links. From now on, no call is lost. */
  healAll(): void {
    this.#losesCalls = false;
    for (const link of this.#heldCalls.keys()) {
      const [from = "", to = ""] = link.split(">");
      this.releaseCalls(from, to);
    }
    for (const link of [...this.#cut]) {
      const [from = "", to = ""] = link.split(">");
      this.heal(from, to);
    }
  }

  /** Whether a link has failed. */
  isCut(from: NodeId, to: NodeId): boolean {
    return this.#cut.has(linkOf(from, to));
  }

  /** Breaks a random session, as a proxy or a connection limit does. */
  breakSession(): void {
    const open = this.#sessions.filter(({ isOver }) => !isOver);
    const session = open[this.#random.between(0, Math.max(open.length - 1, 0))];
    if (session) this.#break(session);
  }

  /** Breaks the session from one node to another, if there is one. */
  breakSessionOf(follower: NodeId, leader: NodeId): void {
    const isMeant = (one: Session) => !one.isOver && one.follower.node === follower && one.leader.node === leader;
    for (const session of this.#sessions.filter(isMeant)) this.#break(session);
  }

  /** Called when a process has ended. Breaks all its sessions. */
  ended(peer: Peer): void {
    if (this.peers.get(peer.node) === peer) this.peers.delete(peer.node);
    for (const session of this.#sessions) {
      if (session.follower === peer || session.leader === peer) this.#break(session);
    }
  }

  /** Returns the network interface of one process. */
  netOf(peer: () => Peer): PeerNet {
    return {
      open: (to, hello) => this.#open(peer(), to, hello),
      closeSession: (to, number) => this.#closed(peer(), to, number),
      end: (hello) => this.#ended(peer(), hello),
      toLeader: (to, number, messages) => this.#toLeader(peer(), to, number, messages),
      toFollower: (hello, messages) => this.#toFollower(peer(), hello, messages),
      call: (to, calls) => this.#call(peer(), to, calls),
      range: (to, group, from, maxBytes) => this.#range(peer(), to, { group, from, maxBytes }),
    };
  }

  #open(follower: Peer, to: NodeId, hello: Hello): void {
    this.trace?.(`${follower.node} opens session ${hello.number} to ${to}`);
    const fail = (afterMs: number, refused: boolean) => {
      this.#timeline.after(afterMs, () =>
        this.#deliver(follower, () => follower.driver.sessionClosed(to, hello.number, refused)),
      );
    };
    this.#timeline.after(this.#delayOn(follower.node, to), () => {
      const leader = this.peers.get(to);
      if (this.isCut(follower.node, to)) return fail(openTimeoutMs, false);
      if (!leader?.isAlive)
        return this.isCut(to, follower.node) ? fail(openTimeoutMs, false) : fail(this.#delay(), true);
      const session: Session = {
        hello,
        follower,
        leader,
        up: new Lane(),
        down: new Lane(),
        data: new Lane(),
        isOver: false,
        isLate: false,
        busyUntilMs: 0,
      };
      this.#sessions = this.#sessions.filter(({ isOver }) => !isOver);
      this.#sessions.push(session);
      this.#deliver(leader, () => leader.driver.accepted(hello));
      this.#send(session, session.down, () => follower.driver.sessionOpened(to, hello.number));
    });
  }

  #toLeader(follower: Peer, to: NodeId, number: number, messages: readonly FollowerMessage[]): void {
    const session = this.#sessions.find(
      (one) => !one.isOver && one.follower === follower && one.leader.node === to && one.hello.number === number,
    );
    if (!session) return;
    for (const message of messages) {
      this.#count(messageNames[message.kind]);
      this.trace?.(`${follower.node} -> ${to} ${textOf(message)}`);
    }
    this.#send(session, session.up, () => session.leader.driver.fromFollower(session.hello, messages));
  }

  #toFollower(leader: Peer, hello: Hello, messages: readonly LeaderMessage[]): void {
    const session = this.#sessions.find((one) => !one.isOver && one.leader === leader && one.hello === hello);
    if (!session) return;
    for (const message of messages) {
      this.#count(messageNames[message.kind]);
      this.trace?.(`${leader.node} -> ${hello.from} ${textOf(message)}`);
      const lane = message.kind === "batches" ? session.data : session.down;
      const received = asReceived(message);
      this.#occupy(session, lane, message);
      this.#send(session, lane, () => session.follower.driver.fromLeader(leader.node, hello.number, [received]));
    }
  }

  /** On a slow link, a message waits for the earlier messages of its session. A large one arrives in parts. */
  #occupy(session: Session, lane: Lane, message: LeaderMessage): void {
    const { leader, follower, hello } = session;
    const link = this.#slowLinkOf(leader.node, follower.node);
    if (!link) return;
    // Small messages overtake batches. Only toward the far node they don't, as with a leader of an older version.
    if (lane !== session.data && link.node === leader.node) return;
    const large =
      message.kind === "batches" ? message.batches.filter(({ index }) => index % largeBatchEvery === 2) : [];
    const takesMs = (8 * large.length * largeBatchBytes) / link.kbitPerSecond;
    const startMs = Math.max(this.#timeline.nowMs, session.busyUntilMs);
    session.busyUntilMs = startMs + takesMs;
    lane.lastMs = Math.max(lane.lastMs, session.busyUntilMs + link.roundTripMs / 2);
    for (let forMs = 0; forMs < takesMs; forMs += partMs) {
      this.#timeline.at(startMs + link.roundTripMs / 2 + forMs, () => {
        if (session.isOver || this.isCut(leader.node, follower.node)) return;
        this.#count("a part of a message arrived over a slow link");
        const input = { kind: "receiving", node: leader.node, number: hello.number, forMs } as const;
        this.#deliver(follower, () => follower.driver.submit(input));
      });
    }
  }

  #call(from: Peer, to: NodeId, calls: readonly RaftCall[]): void {
    for (const call of calls) {
      this.#count(messageNames[call.kind]);
      this.trace?.(`${from.node} -> ${to} ${textOf(call)}`);
    }
    const times = this.#random.chance(this.plan.doubled) ? 2 : 1;
    for (let time = 0; time < times; time++) {
      if (this.#random.chance(this.plan.lost) && this.#losesCalls) continue;
      const arrive = () => {
        const held = this.#heldCalls.get(linkOf(from.node, to));
        if (held) {
          held.push(arrive);
          return;
        }
        const peer = this.peers.get(to);
        if (!peer || this.isCut(from.node, to)) return;
        this.#deliver(peer, () => peer.driver.called(from.node, calls));
      };
      this.#timeline.after(this.#delayOn(from.node, to), arrive);
    }
  }

  /** Requests a range of stored batches. Without a response, the request fails after a timeout. */
  #range(
    asker: Peer,
    to: NodeId,
    { group, from, maxBytes }: { group: number; from: number; maxBytes: number },
  ): Promise<StoredRange> {
    return new Promise((resolve, reject) => {
      const fail = (error: unknown) => this.#deliver(asker, () => reject(error));
      this.#timeline.after(openTimeoutMs, () => fail(new Error(`${to} does not respond`)));
      this.#timeline.after(this.#delay(), () => {
        const peer = this.peers.get(to);
        if (!peer || this.isCut(asker.node, to)) return;
        const answer = (range: StoredRange) => {
          this.#timeline.after(this.#delay(), () => {
            if (!this.isCut(to, asker.node)) this.#deliver(asker, () => resolve(range));
          });
        };
        this.#deliver(peer, () => void peer.driver.range(group, from, maxBytes).then(answer, fail));
      });
    });
  }

  /** The node that opened the session ends it. */
  #closed(follower: Peer, to: NodeId, number: number): void {
    const session = this.#sessions.find(
      (one) => one.follower === follower && one.leader.node === to && one.hello.number === number,
    );
    if (session) this.#break(session, "follower");
  }

  #ended(leader: Peer, hello: Hello): void {
    const session = this.#sessions.find((one) => one.leader === leader && one.hello === hello);
    if (session) this.#break(session, "leader");
  }

  /** Ends a session. Each side learns of the end after its own random delay, except the side that ended it (`by`). */
  #break(session: Session, by?: "follower" | "leader"): void {
    if (session.isOver) return;
    session.isOver = true;
    session.isLate = this.#random.chance(this.plan.late);
    const { follower, leader, hello } = session;
    this.trace?.(`the session of ${follower.node} at ${leader.node} is over`);
    if (by !== "follower") {
      const notify = () =>
        this.#deliver(follower, () => follower.driver.sessionClosed(leader.node, hello.number, false));
      this.#timeline.after(this.#noticeMs(leader.node, follower.node), notify);
    }
    if (by !== "leader") {
      this.#timeline.after(this.#noticeMs(follower.node, leader.node), () =>
        this.#deliver(leader, () => leader.driver.ended(hello)),
      );
    }
  }

  /** Delay until a side learns that a session has ended. Over a failed link, it finds out only after a timeout. */
  #noticeMs(from: NodeId, to: NodeId): number {
    return this.isCut(from, to) ? 5000 + this.#delay() : this.#delay();
  }

  #send(session: Session, lane: Lane, arrive: () => void): void {
    // Batches wait for the small messages that were sent before them. Small messages may overtake batches.
    lane.inFlight.push({ arrive, after: lane === session.data ? session.down.sent : 0 });
    this.#plan(session, lane);
  }

  /** Schedules the arrival of the next message of a lane. */
  #plan(session: Session, lane: Lane): void {
    const atMs = Math.max(
      this.#timeline.nowMs + this.#delayOn(session.follower.node, session.leader.node),
      lane.lastMs,
      lane === session.data ? session.down.lastMs : 0,
    );
    lane.lastMs = atMs;
    this.#timeline.at(atMs, () => this.#arrive(session, lane));
  }

  #arrive(session: Session, lane: Lane): void {
    const [next] = lane.inFlight;
    if ((session.isOver && !session.isLate) || !next) return;
    const [from, to] = lane === session.up ? [session.follower, session.leader] : [session.leader, session.follower];
    if (this.isCut(from.node, to.node) || (lane === session.data && session.down.arrived < next.after)) {
      lane.held += 1;
      return;
    }
    lane.inFlight.shift();
    lane.arrived += 1;
    if (session.isOver) this.#count("message arrived after its session ended");
    this.#deliver(to, next.arrive);
    if (lane === session.down) this.#release(session, session.data);
  }

  #release(session: Session, lane: Lane): void {
    const { held } = lane;
    lane.held = 0;
    for (let i = 0; i < held; i++) this.#plan(session, lane);
  }

  #deliver(peer: Peer, what: () => void): void {
    if (peer.isAlive) peer.run(what);
  }

  #slowLinkOf(one: NodeId, other: NodeId): SlowLink | undefined {
    const { slowLink } = this.plan;
    return slowLink?.node === one || slowLink?.node === other ? slowLink : undefined;
  }

  #delayOn(one: NodeId, other: NodeId): number {
    return this.#delay() + (this.#slowLinkOf(one, other)?.roundTripMs ?? 0) / 2;
  }

  #delay(): number {
    const { delayMinMs, delayMaxMs } = this.plan;
    return delayMinMs + this.#random.fraction() ** 3 * (delayMaxMs - delayMinMs);
  }
}

/** Copies batches into `Buffer`s, as sockets deliver them. `Buffer.slice` doesn't copy, which can reveal bugs. */
function asReceived(message: LeaderMessage): LeaderMessage {
  if (message.kind !== "batches") return message;
  return { ...message, batches: message.batches.map((batch) => ({ ...batch, bytes: Buffer.from(batch.bytes) })) };
}

function linkOf(from: NodeId, to: NodeId): string {
  return `${from}>${to}`;
}

/** One line about a message, for the trace. */
function textOf(message: FollowerMessage | LeaderMessage | RaftCall): string {
  const { kind, ...fields } = message;
  const words = Object.entries(fields).map(([name, value]) => `${name}=${valueText(value)}`);
  return [kind, ...words].join(" ");
}

function valueText(value: unknown): string {
  if (value instanceof Uint8Array) return hexOf(value.subarray(0, 3));
  if (Array.isArray(value)) return `[${value.map((one) => valueText(one)).join(" ")}]`;
  if (typeof value !== "object" || value === null) return String(value);
  if ("index" in value && "term" in value) return `${value.index}@${value.term}`;
  return `{${Object.entries(value)
    .map(([name, one]) => `${name}=${valueText(one)}`)
    .join(" ")}}`;
}
