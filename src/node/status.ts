/**
 * How far a node has come. The ports and the data folder open before the stages that they report on, so each stage
 * publishes its result here. No other path leads from an earlier stage to a later one.
 * @module
 */
import { assert } from "../base/assert.ts";
import type { DataFolder } from "../log/state/types.ts";
import type { ClusterView, ServerHealth } from "../routing/cluster-view.ts";
import type { IdleLogs } from "../routing/idle-logs.ts";
import type { ServedStream } from "../routing/served-stream.ts";
import type { NodeState } from "../server/service/context.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { Streams } from "../stream/types.ts";

type Starting =
  | { readonly kind: "ports" }
  | { readonly kind: "storage"; readonly folder: DataFolder }
  | { readonly kind: "catalogue"; readonly folder: DataFolder; readonly streams: LocalStreams };

export interface Serving {
  readonly folder: DataFolder;
  readonly streams: LocalStreams;
  /** The streams that clients see, on whichever nodes they are. */
  readonly served: Streams<ServedStream>;
  readonly view: ClusterView;
  readonly idleLogs: IdleLogs;
  readonly notReadyFor: () => string | undefined;
  readonly health: () => ServerHealth;
  readonly elsewhere: () => string;
}

export class NodeStatus {
  #stage: Starting | (Serving & { readonly kind: "service" }) = { kind: "ports" };
  #state: NodeState = { kind: "recovering", progress: "opening the data folder" };
  #isStopping = false;

  reach(stage: Starting): void {
    this.#stage = stage;
  }

  /** Reports what the starting node is doing or waiting for. */
  progress(text: string): void {
    this.#state = { kind: "recovering", progress: text };
  }

  serve(serving: Serving): void {
    this.#stage = { kind: "service", ...serving };
    this.#state = {
      kind: "serving",
      streams: serving.served,
      cluster: serving.view,
      idleLogs: serving.idleLogs,
      notReadyFor: ({ excludesStopping = false } = {}) =>
        this.#isStopping && !excludesStopping ? "the node is stopping" : serving.notReadyFor(),
      degradedFor: () => {
        const health = this.#ownHealth();
        return health.kind === "degraded" ? health.why : undefined;
      },
    };
  }

  fail(why: string): void {
    this.#state = { kind: "failed", why };
  }

  /** From now on the node reports that it is not ready. It still serves requests. */
  beginStopping(): void {
    this.#isStopping = true;
  }

  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** Decides whether the API serves a call. */
  get state(): NodeState {
    return this.#state;
  }

  /** Empty until the data folder is open. */
  get nodeId(): string {
    return this.#stage.kind === "ports" ? "" : this.#stage.folder.nodeId;
  }

  /** Undefined until it is open. */
  get folder(): DataFolder | undefined {
    return "folder" in this.#stage ? this.#stage.folder : undefined;
  }

  /** Undefined until the catalogue is open. */
  get streams(): LocalStreams | undefined {
    return "streams" in this.#stage ? this.#stage.streams : undefined;
  }

  /** URL of another node that clients can use when this one stops. Empty if none is known. */
  get elsewhere(): string {
    return this.#stage.kind === "service" ? this.#stage.elsewhere() : "";
  }

  get health(): ServerHealth {
    if (!this.#isStopping) return this.#ownHealth();
    return { kind: "stopping", why: "it is transferring leadership of its streams to other nodes" };
  }

  #ownHealth(): ServerHealth {
    switch (this.#state.kind) {
      case "recovering":
        return { kind: "starting", why: this.#state.progress };
      case "failed":
        return { kind: "degraded", why: this.#state.why };
      case "serving":
        assert(this.#stage.kind === "service", "only the last stage serves");
        return this.#stage.health();
    }
  }
}
