/**
 * Messages between nodes. Sessions deliver in order, and lose messages only when they break. Calls are lost if the link
 * is cut. The script decides when a message arrives.
 * @module
 */
import type { Hello } from "../inputs.ts";
import type { FollowerMessage, LeaderMessage, NodeId, RaftCall } from "../types.ts";

/** A session. `up` is the direction from the follower to the leader. */
export interface Session {
  readonly follower: NodeId;
  readonly leader: NodeId;
  readonly hello: Hello;
  /** Whether that node can still use the session. */
  followerIsOpen: boolean;
  leaderIsOpen: boolean;
  /** The process that accepted the session, or 0. */
  acceptedBy: number;
}

/** The contents of a parcel. `open`, `opened` and `close` concern the session itself. */
export type Cargo =
  | { readonly lane: "up"; readonly session: Session; readonly message: FollowerMessage }
  | { readonly lane: "up"; readonly session: Session; readonly control: "open" | "close" }
  | { readonly lane: "down"; readonly session: Session; readonly message: LeaderMessage }
  | { readonly lane: "down"; readonly session: Session; readonly control: "opened" | "close" }
  | { readonly lane: "call"; readonly message: RaftCall };

/** A message in flight. */
export interface Parcel {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly cargo: Cargo;
}

interface Hold {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly kind: string | undefined;
}

/** All messages in flight, oldest first. */
export class Network {
  #parcels: Parcel[] = [];
  readonly #cuts = new Set<string>();
  #holds: Hold[] = [];

  send(parcel: Parcel): void {
    // Calls on a cut link are lost. Messages of a session wait until the link is restored or the session breaks.
    if (parcel.cargo.lane === "call" && this.isCut(parcel.from, parcel.to)) return;
    this.#parcels.push(parcel);
  }

  cut(from: NodeId, to: NodeId): void {
    this.#cuts.add(`${from}>${to}`);
    this.drop(({ cargo, ...way }) => cargo.lane === "call" && way.from === from && way.to === to);
  }

  heal(): void {
    this.#cuts.clear();
  }

  isCut(from: NodeId, to: NodeId): boolean {
    return this.#cuts.has(`${from}>${to}`);
  }

  /** Delays messages between two nodes until they are released. @param kind Delays only messages of this kind. */
  hold(hold: Hold): void {
    this.#holds.push(hold);
  }

  release(from: NodeId | undefined, to: NodeId | undefined): void {
    this.#holds = this.#holds.filter((hold) => from !== undefined && (hold.from !== from || hold.to !== to));
  }

  /** Removes and returns the oldest message that can arrive now. */
  next(): Parcel | undefined {
    return this.#take((parcel) => !this.#isHeld(parcel) && !this.#isBehind(parcel));
  }

  /** Removes and returns the latest message of a kind on a link. */
  last(from: NodeId, to: NodeId, kind: string): Parcel | undefined {
    const newest = this.#parcels.findLast(
      (parcel) => parcel.from === from && parcel.to === to && kindOf(parcel) === kind,
    );
    return this.#take((parcel) => parcel === newest && !this.#isSecond(parcel));
  }

  /**
   * Removes and returns the first message on a link, of a kind if one is given, even if it is held. Sessions keep their
   * order.
   */
  first(from: NodeId, to: NodeId, kind: string | undefined): Parcel | undefined {
    const isMeant = (parcel: Parcel) =>
      parcel.from === from && parcel.to === to && (kind === undefined || kindOf(parcel) === kind);
    return this.#take((parcel) => isMeant(parcel) && (parcel.cargo.lane !== "up" || !this.#isSecond(parcel)));
  }

  /** Loses messages, and returns them. */
  drop(isLost: (parcel: Parcel) => boolean): Parcel[] {
    const lost = this.#parcels.filter(isLost);
    this.#parcels = this.#parcels.filter((parcel) => !lost.includes(parcel));
    return lost;
  }

  /** Returns all messages in flight. */
  waiting(): readonly Parcel[] {
    return this.#parcels;
  }

  #take(isWanted: (parcel: Parcel) => boolean): Parcel | undefined {
    const at = this.#parcels.findIndex((parcel) => !this.isCut(parcel.from, parcel.to) && isWanted(parcel));
    return at < 0 ? undefined : this.#parcels.splice(at, 1)[0];
  }

  #isHeld(parcel: Parcel): boolean {
    const { from, to } = parcel;
    return this.#holds.some(
      (hold) => hold.from === from && hold.to === to && (hold.kind ?? kindOf(parcel)) === kindOf(parcel),
    );
  }

  /**
   * Whether an earlier message of the session is held. Small messages from a leader may overtake batches, and
   * heartbeats delay no other message.
   */
  #isBehind(parcel: Parcel): boolean {
    const blocks = (earlier: Parcel) => {
      if (parcel.cargo.lane === "up") return true;
      const kind = kindOf(earlier);
      return kind === "batches" ? kindOf(parcel) === "batches" : kind !== "heartbeat";
    };
    return this.#before(parcel).some((earlier) => this.#isHeld(earlier) && blocks(earlier));
  }

  #isSecond(parcel: Parcel): boolean {
    return this.#before(parcel).length > 0;
  }

  #before(parcel: Parcel): Parcel[] {
    const { cargo } = parcel;
    if (cargo.lane === "call") return [];
    const at = this.#parcels.indexOf(parcel);
    return this.#parcels.filter(
      ({ cargo: other }, i) => i < at && other.lane === cargo.lane && other.session === cargo.session,
    );
  }
}

/** Returns the kind of a message. Pre-votes have their own kinds. */
export function kindOf({ cargo }: Parcel): string {
  if (!("message" in cargo)) return cargo.control;
  const { message } = cargo;
  const isPre = (message.kind === "vote" || message.kind === "voted") && message.pre;
  return isPre ? `pre${message.kind}` : message.kind;
}
