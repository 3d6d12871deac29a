/**
 * Chooses the copy that serves a read. The module is pure: `cluster-stream.ts` tries each source, and reports back.
 * @module
 */

/** This node's copy of a stream, as one request sees it. */
export interface CopyState {
  /**
   * - `current`, `corrupt`: it has all that this node's clients have seen.
   * - `lagging`: it was complete at some point, but is behind them now.
   * - `none`: it is missing, or has never been complete.
   */
  readonly copy: "current" | "corrupt" | "lagging" | "none";
  /** Whether another node's copy may be behind the offsets that this node served before it started. */
  readonly needsLeader: boolean;
  /** Whether the request may go to another node, and one has a copy. A function, because few requests need it. */
  readonly canForward: () => boolean;
}

/** What has happened to the request last. */
export type Progress = "began" | "asked leader" | "log moved" | "found corruption" | "lacks history" | "others failed";

export type Source =
  | "local"
  /** Serves nothing, but tells where the stream ends. */
  | "leader"
  | "others"
  /** Other nodes, which must have all that the corrupt local copy has. */
  | "intact copy"
  /** Likewise, for records below the base of the local copy. That copy is no fallback. */
  | "longer history"
  | "local after repair"
  | "local as last resort"
  | "none";

export function nextSource({ copy, needsLeader, canForward }: CopyState, progress: Progress): Source {
  switch (progress) {
    case "began":
    case "asked leader":
      if (copy === "current") return "local";
      if (copy === "corrupt") return canForward() ? "intact copy" : "local after repair";
      return needsLeader && progress === "began" ? "leader" : "others";
    case "log moved":
      return needsLeader ? "leader" : "others";
    case "found corruption":
      return canForward() ? "intact copy" : "local after repair";
    case "lacks history":
      return canForward() ? "longer history" : "none";
    case "others failed":
      return copy === "none" ? "none" : "local as last resort";
  }
}
