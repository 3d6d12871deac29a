/**
 * One stream of a cluster, as this node serves it to one client. Changes go to the leader. Reads are served here, or by another node
 * if this one has no complete copy.
 * The log may be moved to this node or away from it at any time. While the copy here has less than clients were shown before, other
 * nodes are asked. Requests that were in progress when the log was moved away are repeated there.
 * Elsewhere: the way to the leader (`leader-route.ts`), copies on other nodes (`remote-view.ts`), AppendStream
 * (`pipelined-appends.ts`), all streams (`cluster-streams.ts`).
 * @module
 */
import { TailraceError } from "../../base/errors.ts";
import type { VersionedSettings } from "../../base/stream-settings.ts";
import type { Replica } from "../../replica/replica.ts";
import { NotLeaderError, RejectedError } from "../../replica/replica-errors.ts";
import type { LogStream } from "../../stream/log-stream.ts";
import { pastEnd } from "../../stream/stream-errors.ts";
import type { AppendAnswer, AppendOptions, Client, PipelineState, Receipt, Start, Stream } from "../../stream/types.ts";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { appendMessage, appendPath, readAppendResponse, withStreamId } from "./append-messages.ts";
import { groupOf, LeaderRoute, type RouteContext } from "./leader-route.ts";
import { callPeer, type Patience, type ServedRead, type ServedReadResult } from "./peers.ts";
import { PipelinedAppends } from "./pipelined-appends.ts";
import { forwardedPipeline, localPipeline } from "./pipelines.ts";
import { type Asked, noHolder, noLeader, notHereYet } from "./rejections.ts";
import type { RemoteView } from "./remote-view.ts";
import type { ForwardedRequest, LeaderRequest, StreamRequest } from "./served-stream.ts";

export interface ClusterStreamOptions {
  readonly context: RouteContext;
  /** The stream as this node knows it. */
  readonly local: LogStream;
  /** Returns what is known of its copies on other nodes. */
  readonly view: () => RemoteView;
  /** The same, but undefined if nothing is known yet. */
  readonly viewed: () => RemoteView | undefined;
  readonly client: Client;
}

export class ClusterStream implements Omit<Stream, "fence" | "trim" | "update" | "describe" | "extent" | "readLog"> {
  readonly #context: RouteContext;
  readonly #local: LogStream;
  readonly #parts: Pick<ClusterStreamOptions, "view" | "viewed">;
  readonly #client: Client;
  readonly #route: LeaderRoute;
  #series: { readonly of: PipelineState; readonly appends: PipelinedAppends } | undefined;

  constructor({ context, local, view, viewed, client }: ClusterStreamOptions) {
    this.#context = context;
    this.#local = local;
    this.#parts = { view, viewed };
    this.#client = client;
    this.#route = new LeaderRoute(context, groupOf(local), client);
  }

  get name(): string {
    return this.#local.name;
  }

  get id(): number {
    return this.#local.id;
  }

  get settings(): VersionedSettings {
    return this.#local.settings;
  }

  get logStart(): number {
    return this.#replica ? this.#local.logStart : this.#view().logStart;
  }

  get highWatermark(): number {
    return this.#replica ? this.#local.highWatermark : this.#view().highWatermark;
  }

  get deleted(): boolean {
    return this.#local.deleted || (this.#replica === undefined && this.#view().isDeleted);
  }

  get lagMs(): number | undefined {
    return this.#replica ? this.#local.lagMs : this.#view().lagMs;
  }

  append(payload: Uint8Array, options?: AppendOptions & { readonly producer?: undefined }): Promise<Receipt>;
  append(payload: Uint8Array, options: AppendOptions): Promise<AppendAnswer>;
  append(payload: Uint8Array, options: AppendOptions = {}): Promise<AppendAnswer> {
    const { pipeline, ...alone } = options;
    if (pipeline === undefined) return this.#append(payload, alone);
    if (this.#series?.of !== pipeline) this.#series = { of: pipeline, appends: this.#seriesOf(pipeline) };
    return this.#series.appends.append(payload, alone);
  }

  ready(): Promise<void> {
    const asked = this.#asked("read stream");
    return this.#hereOrThere(
      asked,
      () => this.#local.ready(),
      async () => {
        // The node that forwarded the request tries the next one.
        if (this.#client.routing === "forwarded") throw noHolder(asked);
      },
    );
  }

  async confirm(request: Asked = this.#asked("read stream")): Promise<void> {
    const asked = { ...request, isRead: true };
    let replica: Replica | undefined;
    const index = await this.#route.lead({
      asked,
      here: async () => {
        await this.#local.confirm();
        return 0;
      },
      there: async (node, patience) => {
        replica = this.#replica;
        if (replica !== undefined) return await this.#confirmedAt(node, patience);
        await this.#view().confirmAt(node, patience);
        return 0;
      },
      repeats: true,
    });
    if (replica === undefined || (await this.#reach(replica, index, asked))) return;
    await this.confirm(asked);
  }

  /** A node without the group's log doesn't say why. A read by name finds out whether the stream was deleted. */
  async #confirmedAt(node: string, patience: Patience): Promise<number> {
    try {
      const { peers } = this.#context;
      const request = { clusterId: peers.clusterId, group: fromPosition(this.id) };
      const { index } = await callPeer(peers, node, PeerService.method.confirm, request, patience);
      return toPosition(index, "index");
    } catch (error) {
      if (error instanceof TailraceError && error.reason === "not_ready") await this.#view().confirmAt(node, patience);
      throw error;
    }
  }

  async read(request: ServedRead): Promise<ServedReadResult> {
    const asked = this.#asked("read stream");
    const { startOffset, ...rest } = request;
    return await this.#hereOrThere(
      asked,
      async () => {
        await this.#checkBegin(startOffset);
        return await this.#local.read(request);
      },
      () => {
        const read = { start: { at: "offset", offset: startOffset } as const, ...rest };
        return this.#view().read(asked, read, this.#client);
      },
    );
  }

  async resolve(start: Start): Promise<number> {
    const asked = this.#asked("read stream");
    return await this.#hereOrThere(
      asked,
      async () => {
        if (start.at === "offset") await this.#checkBegin(start.offset);
        return await this.#local.resolve(start);
      },
      async () => {
        // The end offset is the start, so no records are returned.
        const endOffset = start.at === "offset" ? start.offset : 0;
        const read = { start, endOffset, maxBytes: 1, controlBatches: false };
        return (await this.#view().read(asked, read, this.#client)).nextOffset;
      },
    );
  }

  watch(listener: () => void): () => void {
    let stopThere: (() => void) | undefined;
    const follow = () => {
      if (this.#replica === undefined) {
        stopThere ??= this.#view().watch(listener);
        return;
      }
      stopThere?.();
      stopThere = undefined;
    };
    const stop = this.#local.watch(() => {
      follow();
      listener();
    });
    follow();
    return () => {
      stop();
      stopThere?.();
    };
  }

  /** Serves a request where the stream is led. */
  atLeader<T>({ verb, here, there, repeats, isRead = false }: LeaderRequest<T>): Promise<T> {
    return this.#route.lead({
      asked: { ...this.#asked(verb), isRead },
      here: () => here(this.#local),
      there: (node, patience) => this.#forward(node, there, patience),
      repeats,
    });
  }

  /** Serves a request at a node that has a copy, this one first. */
  atHolder<T>({ verb, here, there }: StreamRequest<T>): Promise<T> {
    const asked = this.#asked(verb);
    const forward = (node: string, patience: Patience) => this.#forward(node, there, patience);
    return this.#hereOrThere(
      asked,
      () => here(this.#local),
      () => this.#view().ask(asked, forward, this.#client),
    );
  }

  async #forward<T>(node: string, { path, message, answer }: ForwardedRequest<T>, patience: Patience): Promise<T> {
    return answer(await this.#context.peers.call(node, path, message(this.id), patience));
  }

  #append(payload: Uint8Array, options: AppendOptions): Promise<AppendAnswer> {
    return this.atLeader({
      verb: "append to stream",
      here: (stream) => stream.append(payload, options),
      there: {
        path: appendPath,
        message: (streamId) => withStreamId(appendMessage(this.name, payload, options), streamId),
        answer: readAppendResponse,
      },
      repeats: options.producer !== undefined,
    });
  }

  #seriesOf(series: PipelineState): PipelinedAppends {
    const asked = this.#asked("append to stream");
    const open = () => {
      if (this.#route.isHere) return localPipeline(this.#local, this.#route, asked);
      const node = this.#route.elsewhere;
      const parts = { context: this.#context, local: this.#local, route: this.#route, client: this.#client };
      return node === undefined ? undefined : forwardedPipeline({ ...parts, node, asked });
    };
    const anywhere = (payload: Uint8Array, options: AppendOptions) => this.#append(payload, options);
    return new PipelinedAppends({ asked, open, anywhere }, series);
  }

  /** Only the leader can tell that an offset is past the end: this node may lag. */
  async #checkBegin(offset: number): Promise<void> {
    if (offset <= this.highWatermark || this.#route.isHere) return;
    await this.#local.ready();
    if (offset <= this.highWatermark) return;
    await this.confirm();
    const { name, logStart, highWatermark } = this;
    if (offset > highWatermark) throw pastEnd(name, offset, { logStart, nextOffset: highWatermark });
  }

  /** Waits until this node has committed everything below `index`. False if its log was moved away. */
  async #reach(replica: Replica, index: number, asked: Asked): Promise<boolean> {
    const { clock, limits } = this.#context;
    const isOver = () => replica.commit.index >= index || this.#local.log.replica !== replica;
    if (!isOver()) {
      const maxMs = Math.min(limits.leaderMaxWaitMs, this.#client.remainingMs ?? Number.POSITIVE_INFINITY);
      await new Promise<void>((resolve, reject) => {
        const nextOffset = this.highWatermark;
        const timer = clock.after(maxMs, () => {
          stop();
          reject(notHereYet(asked, `batch ${index - 1}`, { nextOffset }));
        });
        const stop = this.#local.watch(() => {
          if (!isOver()) return;
          stop();
          timer.cancel();
          resolve();
        });
      });
    }
    if (this.#local.log.replica !== replica) return false;
    await this.#local.ready();
    return true;
  }

  /** Does the work on this node. If its log isn't here, or is moved away meanwhile, another node does it. */
  async #hereOrThere<T>(asked: Asked, here: () => Promise<T>, there: () => Promise<T>): Promise<T> {
    const replica = this.#replica;
    if (replica === undefined) return await this.#there(asked, here, there);
    // Only the catalogue is read here while its log is incomplete.
    if (replica.isIncomplete) await this.confirm();
    try {
      const answer = await here();
      if (this.#local.log.replica === replica) return answer;
    } catch (error) {
      if (this.#local.log.replica === replica || this.deleted) throw this.#explain(asked, error);
    }
    return await this.#there(asked, here, there);
  }

  /**
   * Asks other nodes. If none of them answers, a copy here that was complete once is used: it may lag a little.
   * The first request since the start of this node goes to the leader: a follower may have less than this node has shown to
   * its clients before.
   */
  async #there<T>(asked: Asked, here: () => Promise<T>, there: () => Promise<T>): Promise<T> {
    const isFirst = this.#client.routing !== "forwarded" && !this.#view().isKnown;
    const leaderless = isFirst ? await this.#met() : undefined;
    // The log may have been moved here meanwhile.
    if (!isFirst || this.#replica === undefined) {
      try {
        return await there();
      } catch (error) {
        if (!isNobody(error)) throw error;
        const { replica } = this.#local.log;
        if (replica === undefined || replica.isIncomplete) throw leaderless ?? error;
      }
    }
    try {
      return await here();
    } catch (error) {
      throw this.#explain(asked, error);
    }
  }

  /** Asks the leader for the end of the stream. Resolves with the error if no leader is found. */
  async #met(): Promise<unknown> {
    try {
      await this.confirm();
      return undefined;
    } catch (error) {
      if (!isNobody(error)) throw error;
      return error;
    }
  }

  /** Errors of a replica that knows no leader, or is corrupt. */
  #explain(asked: Asked, error: unknown): unknown {
    if (error instanceof TailraceError && error.reason === "damaged") {
      const todo =
        'Try again, or at another node: a node repairs its copy from the others. "tailrace cluster status" names what it can\'t repair';
      return new TailraceError("damaged", { what: asked.what, why: error.why, todo }, error.facts);
    }
    const isLeaderless = error instanceof NotLeaderError || error instanceof RejectedError;
    return isLeaderless ? noLeader(asked, this.#context.limits) : error;
  }

  /** The log here, unless clients were shown more than it has. The catalogue is always read here. */
  get #replica(): Replica | undefined {
    const { replica, isCatalogue } = this.#local.log;
    if (replica === undefined || isCatalogue) return replica;
    const seenOffset = Math.max(this.#parts.viewed()?.highWatermark ?? 0, this.#local.log.lastOffsets.highWatermark);
    return replica.isIncomplete || replica.commit.offset < seenOffset ? undefined : replica;
  }

  /** The copies on other nodes. They must have at least what this node has shown before. */
  #view(): RemoteView {
    const view = this.#parts.view();
    view.saw(this.#local.log.lastOffsets);
    return view;
  }

  #asked(verb: string): Asked {
    return { what: `Cannot ${verb} "${this.name}"`, stream: this.name };
  }
}

/** Whether an error says that no node could answer. */
function isNobody(error: unknown): boolean {
  if (!(error instanceof TailraceError)) return false;
  return error.reason === "not_ready" || error.reason === "not_leader" || error.reason === "fate_unknown";
}
