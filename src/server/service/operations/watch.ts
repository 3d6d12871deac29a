/**
 * The operation Watch. It lists the streams under a prefix, then reports each creation and deletion.
 * - Each node has the whole catalogue, so nothing is forwarded.
 * - The watch starts queuing changes before it lists the first page, and lists a page only when that queue is empty. So
 *   no change is missed, and a stream's deletion is sent before the creation of a new stream with the same name.
 * - When the caller's permissions change, the streams are listed again. Streams that have become readable are sent. If
 *   a stream that was already sent is no longer readable, the call fails.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { IdRows } from "../../../base/id-rows.ts";
import { sleepAtMost } from "../../../base/sleep.ts";
import { Waker } from "../../../base/waker.ts";
import type { CatalogueEvent } from "../../../catalogue/catalogue.ts";
import { limitExceeded } from "../../../model/errors.ts";
import { PatternSet } from "../../../model/stream-pattern.ts";
import type { NamedStream, Streams } from "../../../stream/types.ts";
import {
  type StreamChange,
  StreamChangeSchema,
  type WatchRequest,
  type WatchResponse,
  WatchResponseSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams, stopping } from "../context.ts";
import { heartbeatMsOf } from "./requests.ts";
import { partsOf, prefixOf, viewablePatterns } from "./viewable-streams.ts";

/** Limit on the changes that are queued for a client. */
const watchMaxChanges = 10_000;
/** Soft limit on the streams that are checked for one frame (a WatchResponse): a policy decision can take 0.1 ms. */
const frameMaxChanges = 100;
/**
 * A watch remembers the streams that it has sent, which takes memory. So it counts against the client's limit on tails,
 * as one tail per `streamsPerTail` streams, rounded up.
 */
const streamsPerTail = 1_000;
/** How long a stopping node waits for a client that doesn't read. */
const lastFrameStallMaxMs = 2_000;

/** Yields frames until the call ends or the node stops. */
export async function* watch(api: ApiContext, request: WatchRequest, call: Call): AsyncGenerator<WatchResponse> {
  const { clock } = api;
  const waker = new Waker();
  const leave = () => {
    waker.wake();
    call.channel.shortenStallLimit(lastFrameStallMaxMs);
  };
  const stops = [call.onEnd(leave), api.drain.onDrain(leave)];
  try {
    const heartbeatMs = heartbeatMsOf(request, api.limits);
    const watched = new WatchedStreams(api, call, prefixOf(request), waker);
    call.onNewRights = () => watched.listAgain();
    stops.push(api.clients.tailing(call));
    await call.race(openStreams(api).listable(call));
    stops.push(() => watched.stop());
    let heartbeatAtMs = clock.monotonicMs() + heartbeatMs;
    for (let tails = 1; call.ended === undefined;) {
      const wasCaughtUp = watched.isCaughtUp;
      const changes = watched.next();
      for (; watched.count > tails * streamsPerTail; tails++) stops.push(api.clients.tailing(call));
      const caughtUp = watched.isCaughtUp;
      if (changes.length > 0 || caughtUp !== wasCaughtUp || clock.monotonicMs() >= heartbeatAtMs) {
        yield create(WatchResponseSchema, { changes, caughtUp, stale: openStreams(api).isStale?.() || undefined });
        heartbeatAtMs = clock.monotonicMs() + heartbeatMs;
      }
      if (!watched.hasMore) await sleepAtMost(clock, waker, heartbeatAtMs - clock.monotonicMs());
      await call.turn();
    }
    throw call.ended;
  } finally {
    for (const stop of stops) stop();
  }
}

/** The streams that have been sent to one client, and the changes that are still pending. */
class WatchedStreams {
  /** Whether the initial listing is complete. */
  isCaughtUp = false;
  readonly #api: ApiContext;
  readonly #call: Call;
  readonly #prefix: string;
  readonly #waker: Waker;
  /** The streams whose creation was sent, and whose deletion wasn't. */
  readonly #sent = new IdRows();
  readonly #queue: CatalogueEvent[] = [];
  #listing: "due" | Iterator<readonly NamedStream[], undefined> | "complete" = "due";
  /** The streams whose changes are queued. */
  #patterns: readonly string[] = [];
  #stopListening: (() => void) | undefined;

  constructor(api: ApiContext, call: Call, prefix: string, waker: Waker) {
    this.#api = api;
    this.#call = call;
    this.#prefix = prefix;
    this.#waker = waker;
  }

  get count(): number {
    return this.#sent.size;
  }

  get hasMore(): boolean {
    return this.#queue.length > 0 || this.#listing !== "complete";
  }

  stop(): void {
    this.#stopListening?.();
  }

  #add(events: readonly CatalogueEvent[]): void {
    for (const event of events) {
      if (event.kind === "changed") continue;
      if (this.#queue.length === watchMaxChanges) {
        const limit = { name: "watch_max_changes", value: watchMaxChanges };
        this.#call.end(
          limitExceeded("Cannot queue more changes for this watch", limit, "Start a new watch, and read it faster"),
        );
        return;
      }
      this.#queue.push(event);
      this.#waker.wake();
    }
  }

  listAgain(): void {
    this.#listing = "due";
    this.#waker.wake();
  }

  /**
   * The changes of the next frame. There may be none even if `hasMore` is true.
   * @throws {TailraceError} `denied`, `not_ready`
   */
  next(): StreamChange[] {
    if (this.#api.drain.isDraining) throw stopping();
    const streams = openStreams(this.#api);
    if (this.#listing === "due") this.#listing = this.#followRights(streams);
    if (this.#queue.length > 0) {
      return this.#queue.splice(0, frameMaxChanges).flatMap(({ kind, stream: { id, creation } }) => {
        return kind === "deleted" ? this.#deleted(creation.name, id) : this.#found(creation.name, id);
      });
    }
    const listed: NamedStream[] = [];
    while (this.#listing !== "complete" && listed.length < frameMaxChanges) {
      const { done, value } = this.#listing.next();
      if (done) this.#listing = "complete";
      else listed.push(...value);
    }
    this.isCaughtUp ||= this.#listing === "complete";
    return listed.flatMap(({ name, id }) => this.#found(name, id));
  }

  /** Listens to the streams that the caller may view now, and returns their listing. */
  #followRights(streams: Streams<NamedStream>): Iterator<readonly NamedStream[], undefined> {
    this.#api.permissions.requireCurrent();
    const patterns = viewablePatterns(this.#api, this.#call, this.#prefix);
    const viewable = new PatternSet(patterns);
    const isLost = (pattern: string) => viewable.covering(pattern).length === 0;
    const partsIn = (some: readonly string[]) =>
      partsOf(some, { after: "", limit: frameMaxChanges }, (part) => streams.names(part));
    // A stream that has been deleted meanwhile is checked with its deletion.
    for (const part of partsIn(this.#patterns.filter(isLost)))
      for (const { name, id } of part) if (this.#sent.has(id) && isLost(name)) this.#checkStillShown(name);
    this.stop();
    this.#patterns = patterns;
    this.#stopListening = streams.onChange((events) => this.#add(events), patterns);
    return partsIn(patterns);
  }

  #found(name: string, id: number): StreamChange[] {
    if (this.#sent.has(id)) return [];
    if (!this.#api.permissions.allows(this.#call, "view", name)) return [];
    this.#sent.add(id);
    return [create(StreamChangeSchema, { name, id: fromPosition(id) })];
  }

  #deleted(name: string, id: number): StreamChange[] {
    if (!this.#sent.delete(id)) return [];
    this.#checkStillShown(name);
    return [create(StreamChangeSchema, { name, id: fromPosition(id), deleted: true })];
  }

  /** Unlike `Permissions.require`, it adds nothing to the call, which may see any number of streams come and go. */
  #checkStillShown(name: string): void {
    const denial = this.#api.permissions.whyNot(this.#call, "view", name);
    if (denial !== undefined) throw denial;
  }
}
