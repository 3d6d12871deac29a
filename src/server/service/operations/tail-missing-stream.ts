/**
 * A tail's stream that doesn't exist: either it was deleted, or the tail waits for its creation.
 * @module
 */

import type { CatalogueEvent } from "../../../catalogue/catalogue.ts";
import { openStreams } from "../context.ts";
import type { TailedStream } from "./requests.ts";
import { findStream } from "./tail-followed-stream.ts";
import type { TailFrame } from "./tail-frames.ts";
import type { TailContext, TailStream } from "./tail-stream.ts";

/** Opens a requested stream, as a followed or a missing one. */
export async function openStream(tail: TailContext, number: number, request: TailedStream): Promise<TailStream> {
  return (await findStream(tail, number, request)) ?? new MissingStream(tail, number, request);
}

class MissingStream implements TailStream {
  lastFrameMs = 0;
  isStuck = false;
  successor: TailStream | undefined = this;
  readonly #stopWatching: () => void;
  readonly #tail: TailContext;
  readonly #number: number;
  readonly #request: TailedStream;

  constructor(tail: TailContext, number: number, request: TailedStream) {
    this.#tail = tail;
    this.#number = number;
    this.#request = request;
    const { api, wake } = tail;
    const isCreation = ({ kind }: CatalogueEvent) => kind === "created";
    this.#stopWatching = openStreams(api).onChange((events) => events.some(isCreation) && wake(), [request.stream]);
  }

  get isStale(): boolean {
    const state = this.#tail.api.state();
    return state.kind === "serving" && state.streams.isStale?.() === true;
  }

  heartbeat(): TailFrame {
    this.lastFrameMs = this.#tail.api.clock.monotonicMs();
    const stale = this.isStale || undefined;
    if (!stale) this.#tail.staysUntilMs = 0;
    this.isStuck = stale === true;
    return { kind: "absent", stream: this.#number, stale };
  }

  end(reason: "deleted" | "reconnect"): TailFrame {
    const { start } = this.#request;
    this.stop();
    this.successor = undefined;
    return { kind: "end", stream: this.#number, reason, nextOffset: start.at === "offset" ? start.offset : 0 };
  }

  async visit(): Promise<void> {
    const tail = this.#tail;
    const { api, query } = tail;
    if (this.#request.ifMissing === "end") {
      await tail.send(this.end("deleted"));
    } else if (this.#exists()) {
      // All records of the new stream were appended after the tail began. A copy or a fork may begin above offset 0, which
      // is a gap only for a reader that counts offsets.
      const countsOffsets = this.#request.start.at === "offset" || this.#request.skipsGaps;
      const start = countsOffsets ? ({ at: "offset", offset: 0 } as const) : ({ at: "earliest" } as const);
      this.successor = (await findStream(tail, this.#number, { ...this.#request, start })) ?? this;
      if (this.successor !== this) this.#stopWatching();
      await tail.send(this.successor.heartbeat());
    } else if (api.clock.monotonicMs() - this.lastFrameMs >= query.heartbeatMs) {
      await tail.send(this.heartbeat());
    }
  }

  stop(): void {
    this.#stopWatching();
    if (this.successor !== this) this.successor?.stop();
  }

  #exists(): boolean {
    const state = this.#tail.api.state();
    return state.kind === "serving" && state.streams.has(this.#request.stream);
  }
}
