/**
 * All streams of a cluster, as this node serves them. They are listed in the catalogue, which is stored in the system
 * stream `_meta`. The leader of `_meta` creates and deletes streams. Before this node reports that a stream doesn't
 * exist, it catches up with all committed changes of `_meta`.
 * See `cluster-stream.ts` for a single stream.
 * @module
 */

import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf";
import type { ProducerPosition } from "../model/batch.ts";
import { TailraceError } from "../model/errors.ts";
import { isShortLived } from "../model/lifetime.ts";
import { checkStreamName, consumersName } from "../model/stream-name.ts";
import type { PrefixDefaults, StreamSettings, VersionedSettings } from "../model/stream-settings.ts";
import { withDefaults } from "../model/with-defaults.ts";
import type { Replica } from "../replica/replica.ts";
import { NotLeaderError } from "../replica/replica-errors.ts";
import { auditName } from "../stream/audit-settings.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { metaName } from "../stream/meta-log.ts";
import { nameHasForks, nameReserved, streamNotFound } from "../stream/stream-errors.ts";
import type {
  CatalogueListener,
  ClusterContact,
  CreationWishes,
  Forks,
  NamedStream,
  PageRequest,
  Requester,
  StreamPage,
  Streams,
} from "../stream/types.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { StreamService } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { settingsMessage } from "../wire/settings.ts";
import { ClusterForks } from "./cluster-forks.ts";
import { ClusterStream } from "./cluster-stream.ts";
import { describe, settingsIn } from "./describe.ts";
import {
  groupOf,
  LeaderRoute,
  type LeaderWork,
  type RouteContext,
  type RoutedGroup,
  rejectionOfChange,
} from "./leader-route.ts";
import type { NearNodes } from "./near-nodes.ts";
import { callPeer, itself, type PeerCallOptions, type UnaryMethod } from "./peers.ts";
import { deletionPending, hasReason, nameNotFreeYet, notKnownYet } from "./rejections.ts";
import type { ServedStream } from "./served-stream.ts";
import { Waits } from "./waits.ts";

/** The streams that this node knows from its copy of the catalogue. */
export interface KnownStreams extends Streams<LocalStream> {
  create: LocalStreams["create"];
  getForAppend: LocalStreams["getForAppend"];
  mentions: LocalStreams["mentions"];
  resident: LocalStreams["resident"];
  audit: LocalStreams["audit"];
  renew: LocalStreams["renew"];
  /** Resolves once this node has applied all changes of the catalogue that it knows to be committed. */
  caughtUp(): Promise<void>;
}

export interface ClusterStreamsOptions extends Omit<RouteContext, "waits" | "leaders" | "stamps"> {
  readonly local: KnownStreams;
  readonly near?: NearNodes;
  /** Whether an append creates a stream that doesn't exist. */
  readonly createOnAppend: boolean;
  /** False while this node is about to stop, or has a full disk. */
  readonly canLead?: () => boolean;
  /** Whether all nodes follow the wishes of a forwarded creation. */
  readonly allKnowWishes?: () => boolean;
}

export class ClusterStreams implements Streams<ServedStream> {
  readonly forks: Forks<ServedStream>;
  readonly near: NearNodes | undefined;
  readonly #local: KnownStreams;
  readonly #context: RouteContext;
  readonly #createOnAppend: boolean;
  readonly #canLead: () => boolean;
  readonly #allKnowWishes: () => boolean;
  #isListable = false;
  /** The latest term in which this node, as the leader of `_meta`, has had all changes of earlier terms. */
  #caughtUpTerm: number | undefined;

  constructor({
    local,
    near,
    createOnAppend,
    canLead = () => true,
    allKnowWishes = () => false,
    ...options
  }: ClusterStreamsOptions) {
    this.near = near;
    this.#local = local;
    this.#createOnAppend = createOnAppend;
    this.#canLead = canLead;
    this.#allKnowWishes = allKnowWishes;
    this.#context = { ...options, waits: new Waits(options.clock), leaders: new Map(), stamps: new Map() };
    this.forks = new ClusterForks({
      context: this.#context,
      local: local.forks,
      isDeleting: (name) => this.#isDeleting(name),
      served: (stream, requester) => this.#served(stream, requester),
      metaRoute: (requester) => this.metaRoute(requester),
      caughtUp: (requester, name) => this.caughtUp(requester, name),
      caughtUpInTerm: () => this.#caughtUpInTerm(),
    });
  }

  get(name: string, streamId?: number, requester: Requester = itself): ClusterStream {
    return this.#served(this.#local.get(name, streamId), requester);
  }

  has(name: string, streamId?: number): boolean {
    return this.#local.has(name, streamId);
  }

  async find(name: string, streamId?: number, requester: Requester = itself): Promise<ClusterStream> {
    if (!this.#local.has(name, streamId)) await this.#lookUp(name, streamId, requester);
    return this.get(name, streamId, requester);
  }

  /** Catches up with the catalogue, unless the stream arrives first: a new one is on its way already. */
  #lookUp(name: string, streamId: number | undefined, requester: Requester): Promise<void> {
    checkStreamName(name, "stream");
    let stop = () => {};
    return new Promise<void>((resolve, reject) => {
      stop = this.#local.onChange(() => this.#local.has(name, streamId) && resolve(), [name]);
      this.caughtUp(requester, name).then(resolve, reject);
    }).finally(() => stop());
  }

  /** @param what The beginning of the error message if the catalogue has no leader. */
  async caughtUp(
    requester: Requester = itself,
    name = "",
    what = name === "" ? "Cannot read the list of streams" : `Cannot find stream "${name}"`,
  ): Promise<void> {
    await this.#served(this.#local.get(metaName), asItself(requester)).confirm({ what, stream: name, isLookup: true });
    await this.#local.caughtUp();
  }

  async getForAppend(
    name: string,
    streamId?: number,
    requester: Requester = itself,
    settings: Partial<StreamSettings> = {},
  ): Promise<ServedStream> {
    if (!this.#createOnAppend || streamId !== undefined || (this.#local.has(name) && !this.#isDeleting(name))) {
      return await this.find(name, streamId, requester);
    }
    checkStreamName(name, "stream");
    const here = async (wishes: CreationWishes) => ({
      stream: await this.#local.getForAppend(name, undefined, requester, settings, wishes),
      created: true,
    });
    try {
      return (await this.#create(name, requester, here, settings, { isForWriter: true })).stream;
    } catch (error) {
      // Another client created the stream with other settings. The append goes to any stream of that name.
      if (!hasReason(error, "stream_exists")) throw error;
      return await this.find(name, undefined, requester);
    }
  }

  async create(
    name: string,
    settings: Partial<StreamSettings>,
    requester: Requester = itself,
    wishes: CreationWishes = {},
  ): Promise<{ stream: ServedStream; created: boolean }> {
    if (wishes.unlessForks && requester.routing !== "forwarded" && !this.#allKnowWishes()) {
      await this.caughtUp(requester, name);
      if (this.hasForks(name)) throw nameHasForks(name);
    }
    const current = (existing: LocalStream) => this.#currentSettings(existing, requester);
    const here = async (all: CreationWishes) => {
      // A new or deposed leader may lag. For a new name, the commit of the creation rules that out.
      if (all.unlessForks && this.#local.mentions(name)) {
        await this.caughtUp(requester, name);
        requester.authorize?.();
      }
      return await this.#local.create(name, settings, requester, all, current);
    };
    return await this.#create(name, requester, here, settings, wishes);
  }

  hasForks(name: string): boolean {
    return this.#local.hasForks(name);
  }

  async delete(name: string, streamId?: number, requester: Requester = itself): Promise<number> {
    const { id: known } = await this.find(name, streamId, requester);
    try {
      return await this.#delete(name, known, requester);
    } catch (error) {
      if (streamId !== undefined || !isNotFound(error)) throw error;
      // Another stream may have the name now.
      await this.caughtUp(requester, name);
      const { id } = await this.find(name, undefined, requester);
      if (id === known) throw error;
      return await this.#delete(name, id, requester);
    }
  }

  get quotas(): Streams["quotas"] {
    return this.#local.quotas;
  }

  get stamps(): Streams["stamps"] {
    return this.#local.stamps;
  }

  get paused(): ReadonlyMap<number, string> {
    return this.#local.paused;
  }

  get defaults(): PrefixDefaults {
    return this.#local.defaults;
  }

  /** Renews streams at the leader of `_meta`. Resolves with the ids of those that have expired or were deleted. */
  async renew(ids: readonly number[]): Promise<readonly number[]> {
    const { peers } = this.#context;
    const request = { clusterId: peers.clusterId, ids: ids.map(fromPosition) };
    return await this.metaRoute(itself).lead({
      label: { what: "Cannot renew streams", stream: "", isLookup: true },
      here: () => this.#local.renew(ids),
      there: async (node, callOptions) => {
        const { goneIds } = await callPeer(peers, node, PeerService.method.renewStreams, request, callOptions);
        return goneIds.map((id) => toPosition(id, "gone_ids"));
      },
      repeats: true,
    });
  }

  async listable(requester: Requester = itself): Promise<void> {
    if (this.#isListable) return;
    // A complete log of the catalogue may not be applied yet.
    await (this.#local.get(metaName).log.replica?.isIncomplete ? this.caughtUp(requester) : this.#local.caughtUp());
    this.#isListable = true;
  }

  contact(address: string): Promise<ClusterContact> | undefined {
    return this.#context.probes?.contact(address);
  }

  isStale(): boolean {
    return this.get(metaName).isStale();
  }

  list(request: PageRequest, requester: Requester = itself): StreamPage<ClusterStream> {
    const { streams, ...rest } = this.#local.list(request, requester);
    return { streams: streams.map((stream) => this.#served(stream, requester)), ...rest };
  }

  names(request: PageRequest): StreamPage<NamedStream> {
    return this.#local.names(request);
  }

  countNames(prefix: string): number {
    return this.#local.countNames(prefix);
  }

  newestNames(endId: number): Iterable<NamedStream | undefined> {
    return this.#local.newestNames(endId);
  }

  onChange(listener: CatalogueListener, patterns?: readonly string[]): () => void {
    return this.#local.onChange(listener, patterns);
  }

  /** Ends all waits for a leader. Each waiting request fails with an error that states its outcome, if known. */
  giveUp(): void {
    this.#context.waits.end();
  }

  /**
   * Returns a stream's settings from a replica, which may lack the latest changes. If `matters` returns true for those
   * settings, this method syncs with the leader and reads them again.
   */
  async settingsOf(
    name: string,
    id: number,
    matters: (settings: VersionedSettings) => boolean,
  ): Promise<VersionedSettings> {
    const local = this.#local.get(name, id);
    const stream = this.#served(local, itself);
    if (local.log.replica) await local.ready();
    const settings = local.log.replica ? local.settings : settingsIn(await describe(stream));
    if (!matters(settings)) return settings;
    await stream.confirm();
    return settingsIn(await describe(stream));
  }

  /** Closes a log permanently, on whichever node leads it. @param replica The local replica, if any. */
  async endLog(group: number, replica: Replica | undefined): Promise<number> {
    const { peers } = this.#context;
    const gone = () => streamNotFound(`with id ${group}`);
    const request = { clusterId: peers.clusterId, group: fromPosition(group) };
    return await this.#leadGroup<number>(
      { id: group, replica, gone },
      {
        label: { what: `Cannot close the log of the stream with id ${group}`, stream: "" },
        here: () => replica?.end() ?? Promise.reject(new NotLeaderError(group, null)),
        there: async (node, options) =>
          toPosition((await callPeer(peers, node, PeerService.method.close, request, options)).endOffset, "end_offset"),
        repeats: true,
      },
    );
  }

  /** Resolves with the nodes of a group's voters, once its leader has confirmed itself with a majority. Reads no stream. */
  async wake(group: number, replica: Replica | undefined): Promise<readonly string[]> {
    const { peers } = this.#context;
    const request = { clusterId: peers.clusterId, group: fromPosition(group) };
    const gone = () => streamNotFound(`with id ${group}`);
    return await this.#leadGroup<readonly string[]>(
      { id: group, replica, gone },
      {
        label: { what: `Cannot wake the stream with id ${group}`, stream: "", isRead: true },
        here: () =>
          replica?.confirm().then(() => replica.voterNodes) ?? Promise.reject(new NotLeaderError(group, null)),
        there: async (node, options) =>
          (await callPeer(peers, node, PeerService.method.confirm, request, options)).voterNodeIds,
        repeats: true,
      },
    );
  }

  /** The work keeps the group's replica, so it pins the stream. */
  #leadGroup<T>(group: RoutedGroup, work: LeaderWork<T>): Promise<T> {
    const leading = new LeaderRoute(this.#context, group, itself).lead(work);
    return this.#local.resident(group.id)?.log.pinned(leading) ?? leading;
  }

  async cursors(requester: Requester = itself): Promise<ClusterStream> {
    const there = this.#rpc(PeerService.method.createCursors, { clusterId: this.#context.peers.clusterId });
    await this.#createSystem(consumersName, { here: () => this.#local.cursors(), there });
    return this.get(consumersName, undefined, requester);
  }

  nameOf(id: number): string | undefined {
    return this.#local.nameOf(id);
  }

  keptUntilMicrosOf(id: number): number | undefined {
    return this.#local.keptUntilMicrosOf(id);
  }

  entries(): ReturnType<Streams["entries"]> {
    return this.#local.entries();
  }

  isDeleted(id: number): boolean {
    return this.#local.isDeleted(id);
  }

  /** Appends entries to `_audit`, and creates it if necessary. A retry with the same sequence is stored once. */
  async appendToAudit(payload: Uint8Array, producer: ProducerPosition): Promise<void> {
    const { clusterId } = this.#context.peers;
    const there = this.#rpc(PeerService.method.createAudit, { clusterId });
    await this.#createSystem(auditName, { here: () => this.#local.audit(), there });
    const stream = this.#local.get(auditName);
    const request = { clusterId, records: payload, producerId: producer.id, sequence: fromPosition(producer.sequence) };
    await new LeaderRoute(this.#context, groupOf(stream), itself).lead<unknown>({
      label: { what: `Cannot append to stream "${auditName}"`, stream: auditName },
      here: () => stream.append(payload, { producer, bySystem: true }),
      there: this.#rpc(PeerService.method.appendAudit, request),
      repeats: true,
    });
  }

  /** Asks the leader of `_meta` to create a system stream if it doesn't exist, and waits until this node knows it. */
  async #createSystem(name: string, creation: Pick<LeaderWork<unknown>, "here" | "there">): Promise<void> {
    if (this.#local.has(name)) return;
    const label = { what: `Cannot create stream "${name}"`, stream: name };
    await this.metaRoute(itself).lead({ label, ...creation, repeats: true });
    if (!(await this.#untilChanged(() => this.#local.has(name)))) throw notKnownYet(label, this.#context.limits);
  }

  /** Deletes the stream with this id. Retries are safe: they don't affect a later stream of the same name. */
  async #delete(name: string, id: number, requester: Requester): Promise<number> {
    const label = { what: `Cannot delete stream "${name}"`, stream: name };
    const rejection = rejectionOfChange(this.#context, label);
    if (rejection) throw rejection;
    try {
      await this.metaRoute(requester).lead<unknown>({
        label,
        here: () => this.#local.delete(name, id, requester),
        there: this.#rpc(StreamService.method.deleteStream, { name, streamId: fromPosition(id) }),
        repeats: true,
      });
    } catch (error) {
      if (hasReason(error, "not_ready", "fate_unknown") && this.#isDeleting(name, id)) throw deletionPending(label);
      // An earlier attempt with an unknown outcome may have deleted the stream.
      if (!isNotFound(error) || error.facts.fate !== "unknown") throw error;
    }
    await this.#untilChanged(() => !this.#local.has(name, id));
    return id;
  }

  /** Asks the leader of `_meta` to create a stream, and waits until this node knows it. */
  async #create(
    name: string,
    requester: Requester,
    here: (wishes: CreationWishes) => Promise<{ stream: LocalStream; created: boolean }>,
    settings: Partial<StreamSettings>,
    given: CreationWishes,
  ): Promise<{ stream: ServedStream; created: boolean }> {
    const { peers } = this.#context;
    // Without a leader, a restarted node can't tell whether the stream of an append exists.
    const verb = given.isForWriter && !given.unlessForks ? "append to" : "create";
    const label = { what: `Cannot ${verb} stream "${name}"`, stream: name, isLookup: true };
    const rejection = rejectionOfChange(this.#context, label);
    if (rejection && !this.#local.has(name)) throw rejection;
    const wishes =
      requester.routing === "forwarded" ? given : { ...given, writerAt: this.#writerAt(name, settings, given) };
    const creation = this.metaRoute(asCreator(requester, wishes)).lead({
      label,
      here: async () => {
        await this.#caughtUpInTerm();
        const { stream, created: isNew } = await here(wishes);
        return { id: stream.id, created: isNew };
      },
      there: async (node, callOptions) => {
        const request = {
          name,
          settings: settingsMessage(settings),
          startOffset: fromPosition(given.startOffset ?? 0),
        };
        const response = await callPeer(peers, node, StreamService.method.createStream, request, callOptions);
        return { id: toPosition(response.stream?.id ?? 0n, "id"), created: response.created };
      },
      // A retry finds the stream with the same settings, and succeeds.
      repeats: true,
    });
    const { id, created } = await creation.catch((error: unknown) => {
      if (hasReason(error, "not_ready", "fate_unknown", "stream_exists") && this.#isDeleting(name))
        throw nameNotFreeYet(label);
      // The route retries `not_ready`, and then reports that there is no leader.
      const holder = hasReason(error, "not_ready") ? this.forks.holderOf(name) : undefined;
      throw holder !== undefined && this.forks.originOf(holder)?.isDraft ? nameReserved(name) : error;
    });
    if (!(await this.#untilChanged(() => this.#local.has(name, id)))) throw notKnownYet(label, this.#context.limits);
    // An older leader responds with the stream that it is deleting.
    if (!created && this.#isDeleting(name, id)) throw nameNotFreeYet(label);
    return { stream: this.get(name, id, requester), created };
  }

  /** Precedes a creation. A new leader may not know yet that earlier changes, such as a quota, are committed. */
  async #caughtUpInTerm(): Promise<void> {
    const { replica } = this.#local.get(metaName).log;
    const term = replica?.status.leadingTerm;
    if (term === this.#caughtUpTerm) return;
    await replica?.confirm();
    await this.#local.caughtUp();
    this.#caughtUpTerm = term;
  }

  #isDeleting(name: string, id?: number): boolean {
    return this.#local.has(name, id) && this.#local.get(name).log.isDeleting;
  }

  /** This node, if the client will write here, and the node would keep the leadership. */
  #writerAt(name: string, settings: Partial<StreamSettings>, { isForWriter }: CreationWishes): string | undefined {
    const isWritten = isForWriter || isShortLived(withDefaults(this.defaults, name, settings));
    return isWritten && this.#canLead() ? this.#context.peers.self : undefined;
  }

  /** Returns a stream's latest settings, confirmed with its leader. */
  async #currentSettings(local: LocalStream, requester: Requester): Promise<StreamSettings> {
    const stream = this.#served(local, asItself(requester));
    try {
      await stream.confirm();
      return settingsIn(await describe(stream));
    } catch (error) {
      // Without a leader the settings can't change, so this node's copy of them is used.
      if (hasReason(error, "not_ready", "fate_unknown")) return local.settings;
      throw error;
    }
  }

  /** Waits for a change of the catalogue that another node made. */
  #untilChanged(holds: () => boolean): Promise<boolean> {
    const { waits, limits } = this.#context;
    return waits.until(holds, (listener) => this.#local.onChange(listener), limits.leaderMaxWaitMs);
  }

  /** The route to the leader of `_meta`. */
  metaRoute(requester: Requester): LeaderRoute {
    return new LeaderRoute(this.#context, groupOf(this.#local.get(metaName)), requester);
  }

  #served(local: LocalStream, requester: Requester): ClusterStream {
    return new ClusterStream({ context: this.#context, local, requester });
  }

  /** Returns a function that sends `request` to a node. */
  #rpc<I extends DescMessage>(method: UnaryMethod<I, DescMessage>, request: MessageInitShape<I>) {
    return (node: string, callOptions: PeerCallOptions) =>
      callPeer(this.#context.peers, node, method, request, callOptions);
  }
}

/**
 * Returns a `Requester` with this node's own identity, for lookups that the node makes while it serves a request. These
 * lookups may be forwarded, even if the request may not be (for example, because it was already forwarded once).
 */
function asItself({ address, trace, remainingMs }: Requester): Requester {
  return { ...itself, address, trace, remainingMs };
}

/** A creation is forwarded even if its append may not be: a redirect would move the writer to the leader of `_meta`. */
function asCreator(requester: Requester, wishes: CreationWishes): Requester {
  const { address, identity, trace, requestId, span, stamp } = requester;
  return {
    address,
    identity,
    trace,
    requestId,
    span,
    stamp,
    wishes,
    routing: requester.routing === "forwarded" ? "forwarded" : "pass_on",
    get remainingMs() {
      return requester.remainingMs;
    },
    authorize: () => requester.authorize?.(),
  };
}

function isNotFound(error: unknown): error is TailraceError {
  return error instanceof TailraceError && error.code === "not_found";
}
