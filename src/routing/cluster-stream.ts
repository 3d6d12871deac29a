/**
 * One stream of a cluster, as this node serves it to one client. Changes go to the leader. Reads are served locally, or
 * by another node if this node has no complete copy.
 * The stream's log may move to or from this node at any time. While the local copy is behind the offsets that clients
 * have already seen, reads go to other nodes. If the log moves away during a request, the request is retried on another
 * node. So is a read that finds the local copy corrupt.
 * See also `leader-route.ts` (finding the leader), `remote-view.ts` (copies on other nodes), `pipelined-appends.ts`
 * (AppendStream) and `cluster-streams.ts` (all streams).
 * @module
 */

import { sleep } from "../base/sleep.ts";
import type { EvictedEnd } from "../model/archive-list.ts";
import type { Branch } from "../model/branch.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { TailraceError } from "../model/errors.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import type { Replica } from "../replica/replica.ts";
import { isCorruption, NotLeaderError, RejectedError } from "../replica/replica-errors.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import { ArchiveDamageError, HistoryUnknownError, pastEnd } from "../stream/stream-errors.ts";
import type {
  AppendOptions,
  AppendResult,
  PipelineState,
  ReadNeeds,
  Receipt,
  Requester,
  Start,
  Watcher,
} from "../stream/types.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { appendAtLeader, readAppendResponse } from "./append-messages.ts";
import { staleAfterMs } from "./contacts.ts";
import { describe, settingsIn } from "./describe.ts";
import {
  groupOf,
  isCutOff,
  LeaderRoute,
  otherHolders,
  type RouteContext,
  rejectionOfChange,
  silentHolders,
  withinDeadline,
} from "./leader-route.ts";
import { type CopyState, nextSource, type Progress } from "./next-source.ts";
import { callPeer, type PeerCallOptions, type ServedRead, type ServedReadResult } from "./peers.ts";
import { PipelinedAppends } from "./pipelined-appends.ts";
import { forwardedPipeline, localPipeline } from "./pipelines.ts";
import {
  beingDeleted,
  corruptCopy,
  hasReason,
  noCurrentCopy,
  noHolder,
  noIntactCopy,
  noLeader,
  notHereYet,
  type RequestLabel,
} from "./rejections.ts";
import { RemoteView } from "./remote-view.ts";
import type { ForwardedRequest, LeaderRequest, ServedStream, StreamRequest } from "./served-stream.ts";
import { anyOf } from "./waits.ts";

export interface ClusterStreamOptions {
  readonly context: RouteContext;
  /** The stream as this node knows it. */
  readonly local: LocalStream;
  readonly requester: Requester;
}

type Attempt<T> = { readonly answer: T } | { readonly progress: Progress; readonly error?: unknown };

/** How long a forwarded read waits for the repair of the local copy, and how often it tries again. */
const repairMaxWaitMs = 1_000;
const repairPollMs = 50;
/** How long a read waits for the election in a group that was dormant, before it tries other nodes. */
const wakeMaxWaitMs = 2_000;
/** Until a stream is this old, reads wait for its local copy before they try other nodes. */
const newCopyMaxWaitMs = 2_000;
/** A stream with a longer writer timeout may be idle for most of the time. */
const liveTimeoutMaxS = 60;

/** The latest request for each stream's settings. */
const fetchedSettings = new WeakMap<
  LocalStream,
  { readonly atMs: number; readonly settings: Promise<VersionedSettings> }
>();

export class ClusterStream implements ServedStream {
  readonly #context: RouteContext;
  readonly #local: LocalStream;
  readonly #requester: Requester;
  readonly #route: LeaderRoute;
  #pipelined: { readonly of: PipelineState; readonly appends: PipelinedAppends } | undefined;

  constructor({ context, local, requester }: ClusterStreamOptions) {
    this.#context = context;
    this.#local = local;
    this.#requester = requester;
    this.#route = new LeaderRoute(context, groupOf(local), requester);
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

  fetchSettings(maxAgeMs = 0): Promise<VersionedSettings> {
    const atMs = this.#context.clock.monotonicMs();
    const last = fetchedSettings.get(this.#local);
    if (last && atMs - last.atMs < maxAgeMs) return last.settings;
    const settings = describe(this).then(settingsIn);
    fetchedSettings.set(this.#local, { atMs, settings });
    return settings;
  }

  get isRemote(): boolean {
    return this.#replica === undefined;
  }

  get logStart(): number {
    return this.#replica ? this.#local.logStart : this.#view().logStart;
  }

  get highWatermark(): number {
    return this.#replica ? this.#local.highWatermark : this.#view().highWatermark;
  }

  get seenOffset(): number {
    return Math.max(this.#knownView?.seenOffset ?? 0, this.#local.log.lastOffsets.highWatermark);
  }

  get certainOffset(): number {
    return this.#replica ? this.#local.highWatermark : this.seenOffset;
  }

  get deleted(): boolean {
    return this.#local.deleted || (this.#replica === undefined && this.#view().isDeleted);
  }

  get isDeleting(): boolean {
    const { log } = this.#local;
    return log.isDeleting && !log.hasExpired;
  }

  get closed(): boolean {
    return this.closeReason !== undefined;
  }

  get closeReason(): CloseReason | undefined {
    return (this.#replica ? this.#local : this.#view()).closeReason;
  }

  get isLedElsewhere(): boolean {
    return !this.#replica || (this.#route.isKnown && this.#replica.status.leadingTerm === undefined);
  }

  get lagMs(): number | undefined {
    return this.#replica ? this.#local.lagMs : this.#view().lagMs;
  }

  get isLive(): boolean {
    const { writerTimeoutS } = this.#local.log.createdSettings;
    return writerTimeoutS > 0 && writerTimeoutS <= liveTimeoutMaxS;
  }

  isStale(): boolean {
    const context = this.#context;
    const replica = this.#replica;
    const lagMs = this.closed ? 0 : replica?.lagMs;
    if (lagMs !== undefined) return lagMs >= staleAfterMs;
    if (otherHolders(context, this.id).length === 0) return false;
    if (isCutOff(context)) return true;
    if (replica === undefined) return this.#view().isStale;
    if (!replica.status.isOnDemand) return replica.status.leaderlessMs >= staleAfterMs;
    // A dormant replica waits for the next leader's announcement, so each node that could lead must reach it.
    const silent = silentHolders(context, this.id);
    if (silent.length === 0) return false;
    // rule broken-link-voids-suspicion: gossip may have probed a silent holder only through nodes that it can't reach
    const unreached = context.contacts?.silentNodes() ?? [];
    // rule dormant-needs-contact: otherwise its readers would miss the records of a leader that it can't hear
    return unreached.some(context.isAlive) || 2 * silent.length >= context.holders(this.id).length;
  }

  get branches(): readonly Branch[] {
    return this.#local.branches;
  }

  get endMicros(): number {
    return this.#local.endMicros;
  }

  get createdMicros(): number {
    return this.#local.log.stored.createdMicros;
  }

  append(payload: Uint8Array, options?: AppendOptions & { readonly producer?: undefined }): Promise<Receipt>;
  append(payload: Uint8Array, options: AppendOptions): Promise<AppendResult>;
  append(payload: Uint8Array, options: AppendOptions = {}): Promise<AppendResult> {
    const { pipeline, ...rest } = options;
    if (pipeline === undefined) return this.#append(payload, rest);
    const rejection = this.#rejectionOfChange("append to stream");
    if (rejection) {
      pipeline.isBroken = true;
      return Promise.reject(rejection);
    }
    if (this.#pipelined?.of !== pipeline) this.#pipelined = { of: pipeline, appends: this.#newPipeline(pipeline) };
    return this.#pipelined.appends.append(payload, rest);
  }

  ready(): Promise<void> {
    const label = this.#label("read stream");
    return this.#serve(
      label,
      () => this.#local.ready(),
      async () => {
        // Fail, so that the node that forwarded the request tries the next node that has a copy.
        if (this.#requester.routing === "forwarded") throw noHolder(label);
      },
    );
  }

  async confirm(request: RequestLabel = this.#label("read stream")): Promise<void> {
    const label = { ...request, isRead: true };
    let replica: Replica | undefined;
    const index = await this.#route.lead({
      label,
      here: async () => {
        await this.#local.confirm();
        return 0;
      },
      there: async (node, callOptions) => {
        // A corrupt replica catches up only after its repair, so reads don't wait for it.
        replica = this.#replica?.isCorrupt && !this.#local.log.isCatalogue ? undefined : this.#replica;
        if (replica !== undefined) return await this.#readIndexAt(node, callOptions);
        await this.#view().confirmAt(node, callOptions);
        return 0;
      },
      repeats: true,
    });
    if (replica === undefined || (await this.#untilCommitted(replica, index, label))) return;
    await this.confirm(label);
  }

  /**
   * Asks `node` for the read index. A node that lacks the stream's log responds with `not_ready`, even if the stream
   * was deleted. After that error, an ordinary read is sent to the same node, to find out whether the stream still
   * exists.
   */
  async #readIndexAt(node: string, callOptions: PeerCallOptions): Promise<number> {
    try {
      const { peers } = this.#context;
      const { replica = "", term = 0 } = this.#local.log.replica?.status.witness ?? {};
      const request = { clusterId: peers.clusterId, group: fromPosition(this.id), replica, term: fromPosition(term) };
      const { index } = await callPeer(peers, node, PeerService.method.confirm, request, callOptions);
      return toPosition(index, "index");
    } catch (error) {
      if (hasReason(error, "not_ready")) await this.#view().confirmAt(node, callOptions);
      throw error;
    }
  }

  async read(request: ServedRead): Promise<ServedReadResult> {
    const label = this.#label("read stream");
    const { startOffset, ...rest } = request;
    return await this.#serve(
      label,
      async () => {
        await this.#checkStart(startOffset);
        // If no other node responds, the local copy serves the read although it ends before records that clients know of.
        const isBeyondCopy = this.#replica === undefined && startOffset >= this.#local.highWatermark;
        if (isBeyondCopy && startOffset < this.highWatermark) throw noCurrentCopy(label);
        return await this.#local.read(request);
      },
      () => this.#view().read(label, { start: { at: "offset", offset: startOffset }, ...rest }, this.#requester),
    );
  }

  /** Undefined on a node without a copy. */
  get snapshotPointer(): ServedStream["snapshotPointer"] {
    return this.#replica && this.#local.snapshotPointer;
  }

  get evicted(): EvictedEnd | undefined {
    return this.#replica && this.#local.evicted;
  }

  localBytesFrom(offset: number): number | undefined {
    return this.#replica && this.#local.localBytesFrom(offset);
  }

  readPatienceMs(offset: number, read?: ReadNeeds): number | undefined {
    if (this.#replica) return this.#local.readPatienceMs(offset, read);
    return this.#local.log.context.mayBeArchived() ? this.#view().readPatienceMs(offset, read) : undefined;
  }

  async resolve(start: Start): Promise<number> {
    const label = this.#label("read stream");
    return await this.#serve(
      label,
      async () => {
        if (start.at === "offset") await this.#checkStart(start.offset);
        return await this.#local.resolve(start);
      },
      async () => {
        if (start.at === "offset" && this.#requester.routing !== "forwarded" && this.#view().follows(start.offset))
          return start.offset;
        // The end offset is not past the start, so no records are returned.
        const endOffset = start.at === "offset" ? start.offset : 0;
        const read = { start, endOffset, maxBytes: 1, controlBatches: false };
        return (await this.#view().read(label, read, this.#requester)).nextOffset;
      },
    );
  }

  watch(listener: Watcher): () => void {
    let stopThere: (() => void) | undefined;
    const follow = () => {
      if (this.#replica === undefined) {
        if (stopThere === undefined) stopThere = this.#view().watch(listener);
        else this.#view().poll();
        return;
      }
      stopThere?.();
      stopThere = undefined;
    };
    const stop = this.#local.watch((committed) => {
      follow();
      listener(stopThere === undefined ? committed : undefined);
    });
    follow();
    return () => {
      stop();
      stopThere?.();
    };
  }

  /** A forwarded read is a use on the node that the client called. It may also be that node's own poll. */
  use(forMs?: number): void {
    if (this.#requester.routing !== "forwarded") this.#local.use(forMs);
  }

  hold(): () => void {
    return this.#requester.routing === "forwarded" ? () => {} : this.#local.hold();
  }

  atLeader<T>(request: LeaderRequest<T>): Promise<T> {
    const { withoutLeader } = request;
    if (
      withoutLeader === undefined ||
      this.isDeleting ||
      this.#route.isKnown ||
      this.#local.log.replica?.isCorrupt !== false
    )
      return this.#atLeader(request);
    const tried = this.#local
      // After a start, a closed stream is current only once it is loaded.
      .ready()
      .then(() => this.#replica && withoutLeader(this.#local))
      // Any failure of this copy is left to the leader, which reports it if it is the stream's.
      .catch((error) => (error instanceof TailraceError || isCorruption(error) ? undefined : Promise.reject(error)));
    return tried.then((answer) => answer ?? this.#atLeader(request));
  }

  #atLeader<T>({ verb, here, there, repeats, isRead = false, isChange = !isRead }: LeaderRequest<T>): Promise<T> {
    const rejection = isChange ? this.#rejectionOfChange(verb) : undefined;
    if (rejection) return Promise.reject(rejection);
    return this.#route.lead({
      label: { ...this.#label(verb), isRead },
      here: () => (isRead ? this.#readAsLeader(here) : here(this.#local)),
      there: (node, callOptions) => this.#forward(node, there, callOptions),
      repeats,
    });
  }

  /** A new leader may not know its commit index yet, and a log that has closed meanwhile would look empty. */
  async #readAsLeader<T>(here: LeaderRequest<T>["here"]): Promise<T> {
    if (this.#local.log.replica?.isIncomplete) await this.#local.confirm();
    return await this.#onSameReplica(() => here(this.#local));
  }

  /** @throws {NotLeaderError} The replica has closed, so neither the result nor the error of `read` is the stream's. */
  async #onSameReplica<T>(read: () => Promise<T>): Promise<T> {
    const { log } = this.#local;
    const { replica } = log;
    const check = () => {
      if ((replica === undefined || log.replica !== replica) && !log.isDeleted) throw new NotLeaderError(this.id, null);
    };
    return await log.pinned(read()).finally(check);
  }

  /** The stream's leader may not know of the deletion yet. */
  #rejectionOfChange(verb: string): TailraceError | undefined {
    return this.isDeleting ? beingDeleted(this.name) : rejectionOfChange(this.#context, this.#label(verb));
  }

  atHolder<T>({ verb, here, there }: StreamRequest<T>): Promise<T> {
    const label = this.#label(verb);
    const forward = (node: string, callOptions: PeerCallOptions) => this.#forward(node, there, callOptions);
    return this.#serve(
      label,
      () => here(this.#local),
      () => this.#view().ask(label, forward, this.#requester),
    );
  }

  async #forward<T>(
    node: string,
    { path, message, answer }: ForwardedRequest<T>,
    callOptions: PeerCallOptions,
  ): Promise<T> {
    return answer(await this.#context.peers.call(node, path, message(this.id), callOptions));
  }

  #append(payload: Uint8Array, options: AppendOptions): Promise<AppendResult> {
    return this.atLeader(appendAtLeader({ stream: this.name, payload }, options, readAppendResponse));
  }

  #newPipeline(state: PipelineState): PipelinedAppends {
    const label = this.#label("append to stream");
    const open = () => {
      if (this.#route.isHere) return localPipeline(this.#local, this.#route, label);
      const node = this.#route.elsewhere;
      const parts = { context: this.#context, local: this.#local, route: this.#route, requester: this.#requester };
      return node === undefined ? undefined : forwardedPipeline({ ...parts, node, label });
    };
    const appendOne = (payload: Uint8Array, options: AppendOptions) => this.#append(payload, options);
    return new PipelinedAppends({ label, open, appendOne }, state);
  }

  /** Rejects an offset past the end of the stream. Checks with the leader first, because this node may lag. */
  async #checkStart(offset: number): Promise<void> {
    if (offset <= this.highWatermark || this.#route.isHere) return;
    await this.#local.ready();
    if (offset <= this.highWatermark) return;
    await this.confirm();
    if (offset > this.highWatermark) throw pastEnd(this, offset);
  }

  /** Waits until this node has committed all batches below `index`. Returns false if the log moves to another node. */
  async #untilCommitted(replica: Replica, index: number, label: RequestLabel): Promise<boolean> {
    const { clock, limits } = this.#context;
    const isOver = () => replica.commit.index >= index || this.#local.log.replica !== replica || this.#local.deleted;
    if (!isOver()) {
      const maxMs = withinDeadline(this.#requester, limits.leaderMaxWaitMs);
      await new Promise<void>((resolve, reject) => {
        const nextOffset = this.highWatermark;
        const timer = clock.after(maxMs, () => {
          stop();
          reject(notHereYet(label, index - 1, nextOffset));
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

  /** Tries the sources that `nextSource` chooses. `here` reads the local log, and `there` asks other nodes. */
  #serve<T>(label: RequestLabel, here: () => Promise<T>, there: () => Promise<T>): Promise<T> {
    return this.#local.log.pinned(this.#trySources(label, here, there));
  }

  async #trySources<T>(label: RequestLabel, here: () => Promise<T>, there: () => Promise<T>): Promise<T> {
    const local = this.#local.log.replica;
    if (local?.isIncomplete) await this.#awaitNewCopy(local);
    if (local?.status.isOnDemand && local.isIncomplete) await this.#wakeForRead(local);
    // Only the catalogue's replica can be incomplete here. It must catch up with the leader before it is read.
    if (this.#replica?.isIncomplete) await this.confirm();
    let leaderless: unknown;
    let last: Attempt<T> = { progress: "began" };
    while ("progress" in last) {
      const source = nextSource(this.#copyState(), last.progress);
      if (source === "intact copy" || source === "longer history") this.#view().advance(this.#local);
      switch (source) {
        case "local":
          leaderless = undefined;
          last = await this.#tryHere(label, here);
          if ("progress" in last && last.progress === "lacks history" && (await this.#awaitElection()))
            last = await this.#tryHere(label, here);
          break;
        case "leader":
          leaderless = await this.#syncWithLeader();
          last = { progress: "asked leader" };
          break;
        case "others":
        case "intact copy":
          last = await tryThere(there);
          break;
        case "longer history":
          return await there();
        case "local after repair":
          return await this.#afterRepair(label, here);
        case "local as last resort":
          return await this.#asLastResort(label, here, last.error);
        case "none":
          // If all copies are corrupt, that is why there is no leader.
          throw isCorruption(last.error) ? last.error : (leaderless ?? last.error);
      }
    }
    return last.answer;
  }

  #copyState(): CopyState {
    const isForwarded = this.#requester.routing === "forwarded";
    const replica = this.#replica;
    const unusable = this.#local.log.replica?.isIncomplete === false ? "lagging" : "none";
    const usable = replica?.isCorrupt ? "corrupt" : "current";
    return {
      copy: replica ? usable : unusable,
      needsLeader: !isForwarded && !this.#knownView?.isKnown,
      canForward: () => !isForwarded && otherHolders(this.#context, this.id).length > 0,
    };
  }

  async #tryHere<T>(label: RequestLabel, here: () => Promise<T>): Promise<Attempt<T>> {
    const { log } = this.#local;
    const { replica } = log;
    try {
      const answer = await here();
      if (log.replica === replica) return { answer };
    } catch (error) {
      if (error instanceof ArchiveDamageError) throw error;
      if (error instanceof HistoryUnknownError) {
        // A dormant replica catches up only once the group has a leader.
        log.replica?.seekLeader();
        return { progress: "lacks history", error };
      }
      if (isCorruption(error) && !this.deleted) return { progress: "found corruption" };
      if (log.replica === replica || this.deleted) throw this.#explain(label, error);
    }
    return { progress: "log moved" };
  }

  /**
   * Only a leader can tell that records below its base are lost. Resolves with whether a group that had no leader has
   * elected this node.
   */
  async #awaitElection(): Promise<boolean> {
    const { replica } = this.#local.log;
    if (!replica?.status.isOnDemand || replica.status.leadership.kind !== "unknown") return false;
    await this.#until(replica, () => replica.status.leadership.kind !== "unknown", wakeMaxWaitMs);
    return this.#route.isHere;
  }

  /**
   * Gives a replica that has been dormant since the start a moment to become current. The other nodes could not serve
   * the read either, if they have restarted too.
   */
  async #wakeForRead(replica: Replica): Promise<void> {
    // Loading shows whether the stream is closed, and so needs no leader. Later steps report a failure.
    await replica.ready()?.catch(() => {});
    if (!replica.isIncomplete || this.#route.elsewhere !== undefined) return;
    replica.seekLeader();
    // Only a voter can get a leader by itself, and a client's own request asks the leader next.
    if (this.#copyState().needsLeader || replica.status.leadership.kind === "observing") return;
    await this.#until(replica, () => !replica.isIncomplete, wakeMaxWaitMs);
  }

  /** The copy of a new stream needs one round trip to its leader. A read at other nodes would take three. */
  async #awaitNewCopy(replica: Replica): Promise<void> {
    if (this.#requester.routing === "forwarded" || this.#local.log.isCatalogue) return;
    const ageMs = Math.abs(this.#context.clock.nowMicros() - this.createdMicros) / 1000;
    await this.#until(replica, () => !replica.isIncomplete, newCopyMaxWaitMs - ageMs);
  }

  /** Waits for a change of the local replica. The wait also ends if the stream is deleted. */
  #until(replica: Replica, holds: () => boolean, maxMs: number): Promise<boolean> {
    const changes = anyOf(
      (listener) => replica.onLeadership(listener),
      (listener) => this.#local.watch(listener),
    );
    const isOver = () => holds() || this.#local.deleted;
    return this.#context.waits.until(isOver, changes, withinDeadline(this.#requester, maxMs));
  }

  /** Serves a request from the corrupt local copy. */
  async #afterRepair<T>(label: RequestLabel, here: () => Promise<T>): Promise<T> {
    const { clock } = this.#context;
    const isOnlyCopy = otherHolders(this.#context, this.id).length === 0;
    // A forwarded request can't go to a third node, and the other copies may be corrupt, too. So give the repair time.
    const endMs = clock.monotonicMs() + (isOnlyCopy ? 0 : withinDeadline(this.#requester, repairMaxWaitMs));
    for (const { replica } = this.#local.log; ; await sleep(clock, repairPollMs)) {
      const outcome = here();
      const isCorrupt = await outcome.then(() => false, isCorruption);
      // A log that is beyond repair is closed, and then copied again.
      if (this.#local.log.replica !== replica && !this.deleted) throw noHolder(label);
      if (isCorrupt && clock.monotonicMs() < endMs) continue;
      return await outcome.catch((error: unknown) => Promise.reject(this.#explain(label, error)));
    }
  }

  /** Serves a request from a lagging or corrupt local copy, after the other nodes have failed with `errorThere`. */
  async #asLastResort<T>(label: RequestLabel, here: () => Promise<T>, errorThere: unknown): Promise<T> {
    try {
      return await this.#onSameReplica(here);
    } catch (error) {
      if (error instanceof ArchiveDamageError) throw error;
      throw isCorruption(error) && !isCorruption(errorThere) ? noIntactCopy(label, error) : this.#explain(label, error);
    }
  }

  /** Asks the leader for the end of the stream. If no leader is found, returns the error instead of throwing it. */
  async #syncWithLeader(): Promise<unknown> {
    try {
      await this.confirm();
      return undefined;
    } catch (error) {
      if (!isUnavailable(error)) throw error;
      return error;
    }
  }

  /** Converts the errors of a replica that knows no leader, or is corrupt. */
  #explain(label: RequestLabel, error: unknown): unknown {
    if (isCorruption(error) && !(error instanceof ArchiveDamageError)) {
      const { replica } = this.#local.log;
      const place = { node: this.#context.peers.self, folder: replica?.storage.dataFolder };
      return corruptCopy(label, error.why, error.facts, replica?.status.isSoleVoter ? place : undefined);
    }
    const isLeaderless = error instanceof NotLeaderError || error instanceof RejectedError;
    return isLeaderless ? noLeader(label, this.#context.limits, this.#context.noLeaderHint?.(this.id)) : error;
  }

  /**
   * The local replica. Undefined if it is behind the offsets that clients have already seen, or stuck on a full disk.
   * The catalogue (`_meta`, the list of all streams) is always read locally.
   */
  get #replica(): Replica | undefined {
    const { replica, isCatalogue } = this.#local.log;
    if (replica === undefined || isCatalogue) return replica;
    return replica.isIncomplete || replica.status.isStuck || replica.commit.offset < this.seenOffset
      ? undefined
      : replica;
  }

  /**
   * The view of the copies on other nodes. The view is advanced to the offsets that this node has already served, so
   * that a remote read never returns an older state.
   */
  #view(): RemoteView {
    const { log } = this.#local;
    const view = this.#knownView ?? new RemoteView(this.#context, { name: this.name, id: this.id }, log, this.isLive);
    log.remote = view;
    const { lastOffsets, replica } = log;
    view.advance(replica?.status.isStuck && replica.isLoaded ? this.#local : lastOffsets);
    return view;
  }

  /** A stream gets its view at its first remote read. */
  get #knownView(): RemoteView | undefined {
    const { remote } = this.#local.log;
    return remote instanceof RemoteView ? remote : undefined;
  }

  #label(verb: string): RequestLabel {
    return { what: `Cannot ${verb} "${this.name}"`, stream: this.name };
  }
}

async function tryThere<T>(there: () => Promise<T>): Promise<Attempt<T>> {
  try {
    return { answer: await there() };
  } catch (error) {
    if (!isUnavailable(error) && !isCorruption(error)) throw error;
    return { progress: "others failed", error };
  }
}

/** Whether an error means that no node could serve the request. */
function isUnavailable(error: unknown): boolean {
  return hasReason(error, "not_ready", "not_leader", "fate_unknown");
}
