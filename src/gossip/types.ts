/**
 * Inputs, effects and messages of the gossip state machine. All of them are immutable, so messages, views and whole
 * simulated clusters can share the same objects.
 * @module
 */

/** Identifies a node for as long as its data exists, even if its address changes. */
export type NodeId = string;

/** A member's description of itself. It changes only together with the member's incarnation. */
export interface MemberInfo extends Tags {
  readonly id: NodeId;
  /** Chosen at random when the process starts. Distinguishes restarts of a node, and two nodes with the same id. */
  readonly instance: string;
  /** The address at which the member receives gossip. */
  readonly peerAddress: string;
}

/** Metadata that gossip distributes but doesn't interpret. */
export interface Tags {
  readonly apiAddress: string;
  readonly region: string;
  readonly role: string;
  readonly version: string;
  /** Older nodes drop this tag when they pass a rumor on, so it must not count when infos are compared. */
  readonly votersWanted?: number;
}

/** A statement about one member, spread by gossip. */
export type Rumor =
  | { readonly kind: "alive"; readonly info: MemberInfo; readonly incarnation: number }
  | (Claim & { readonly kind: "suspect"; readonly by: NodeId })
  | (Claim & { readonly kind: "dead"; readonly by: NodeId })
  | (Claim & { readonly kind: "left" });

/** The subject of a rumor: one incarnation of one process. */
export interface Claim {
  readonly id: NodeId;
  readonly instance: string;
  readonly incarnation: number;
}

/**
 * One entry of a view (a node's list of members), as sent when two nodes exchange their views (a sync, see `sync.ts`).
 * `ageMs` is the time since the member left or was declared dead, and 0 for a live member.
 */
export interface Entry {
  readonly info: MemberInfo;
  readonly incarnation: number;
  readonly is: "alive" | "suspect" | "dead" | "left";
  readonly ageMs: number;
}

/** Views with equal digests are equal, except for suspicions. */
export interface Digest {
  readonly high: number;
  readonly low: number;
}

/** The header of every message. */
export interface Sender extends Claim {
  /** Messages from another cluster are dropped, whatever their address. */
  readonly cluster: string;
  readonly address: string;
}

/** Sent by one member to the address of another. */
export type Message = { readonly sender: Sender } & MessageBody;

export type MessageBody =
  | { readonly kind: "ping"; readonly sequence: number; readonly target: NodeId; readonly rumors: readonly Rumor[] }
  | {
      readonly kind: "pingRequest";
      readonly sequence: number;
      readonly target: NodeId;
      readonly address: string;
      readonly rumors: readonly Rumor[];
    }
  /** `upMs` is the uptime of the pinged process. */
  | { readonly kind: "ack"; readonly sequence: number; readonly upMs: number; readonly rumors: readonly Rumor[] }
  | { readonly kind: "nack"; readonly sequence: number }
  | { readonly kind: "gossip"; readonly rumors: readonly Rumor[] }
  /** Asks the receiver for its `alive` rumor, which the sender has missed. */
  | { readonly kind: "who" }
  | {
      readonly kind: "syncAsk";
      readonly sequence: number;
      readonly digest: Digest;
      readonly entries: readonly Entry[];
    }
  | { readonly kind: "syncSame"; readonly sequence: number }
  /** All entries with ids in (`after`, `upTo`], in order. `upTo` is undefined on the last page. */
  | {
      readonly kind: "syncPage";
      readonly sequence: number;
      readonly after: NodeId;
      readonly upTo: NodeId | undefined;
      readonly entries: readonly Entry[];
    }
  /** Entries that the page lacked, and the request for the next page. */
  | {
      readonly kind: "syncNext";
      readonly sequence: number;
      readonly after: NodeId;
      readonly entries: readonly Entry[];
    }
  /** Entries that the last page lacked. This message gets no response. */
  | { readonly kind: "syncRest"; readonly entries: readonly Entry[] };

export type MessageOf<Kind extends Message["kind"]> = Extract<Message, { readonly kind: Kind }>;

/** Inputs of a member. `nowMs` is a monotonic clock with an arbitrary origin. A `tick` is due at `wakeAtMs()`. */
export type Input = { readonly nowMs: number } & (
  | { readonly kind: "tick" }
  | { readonly kind: "message"; readonly message: Message }
  /** The currently resolved seed addresses. They replace the previous ones. */
  | { readonly kind: "seeds"; readonly addresses: readonly string[] }
  /** New tags and address of this member. */
  | { readonly kind: "change"; readonly tags: Tags; readonly peerAddress: string }
  /** Starts a graceful leave. The `gone` effect reports its end. */
  | { readonly kind: "leave" }
);

/** Effects of a step. The driver executes them in order. */
export type Effect =
  | { readonly kind: "send"; readonly to: string; readonly message: Message }
  | { readonly kind: "event"; readonly event: MemberEvent }
  /** Another process uses this member's id. Each side reports it at most once per `conflictIntervalMs`. */
  | { readonly kind: "conflict"; readonly conflict: Conflict }
  /** A member, rumor, probe request or seed was dropped at a limit. Each limit is reported at most once a minute. */
  | { readonly kind: "limitReached"; readonly reached: ReachedLimit }
  /** This member has left, and ignores all further inputs. */
  | { readonly kind: "gone" };

/** A change of membership. A member's events are `join`, then any number of `update`, then `leave` or `fail`. */
export type MemberEvent = { readonly member: MemberInfo; readonly incarnation: number } & (
  | { readonly kind: "join" | "leave" | "fail" }
  | { readonly kind: "update"; readonly before: MemberInfo }
);

/** Two live processes with the same id. */
export interface Conflict {
  readonly id: NodeId;
  readonly ownAddress: string;
  readonly otherAddress: string;
  /** The process that holds the id now. The other process doesn't take part in the cluster. */
  readonly heldBy: "self" | "other";
}

/** A limit that was reached. */
export interface ReachedLimit {
  readonly limit: "membersMax" | "tombstonesMax" | "broadcastsMax" | "relaysMax" | "tagsMaxBytes" | "seedsMax";
  readonly value: number;
  /** The id or address that was rejected or dropped. */
  readonly what: string;
}
