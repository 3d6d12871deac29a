/**
 * All streams of a cluster, as this node serves them. The leader of `_meta` creates and deletes them. Before this node
 * reports that a stream doesn't exist, it catches up with all committed changes of `_meta`.
 * See `cluster-stream.ts` for a single stream.
 * @module
 */
import type { ProducerStamp } from "../../base/batch.ts";
import { TailraceError } from "../../base/errors.ts";
import type { Limits } from "../../base/limits.ts";
import type { StreamSettings, VersionedSettings } from "../../base/stream-settings.ts";
import type { Clock } from "../../host/clock.ts";
import type { Replica } from "../../replica/replica.ts";
import { NotLeaderError } from "../../replica/replica-errors.ts";
import { auditName } from "../../stream/audit-settings.ts";
import { consumersName } from "../../stream/consumer-settings.ts";
import type { LogStream } from "../../stream/log-stream.ts";
import { metaName } from "../../stream/meta-log.ts";
import { streamNotFound } from "../../stream/stream-errors.ts";
import type { LocalStreams } from "../../stream/streams.ts";
import type { CatalogueListener, Client, StreamPage, Streams } from "../../stream/types.ts";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { givenSettingsMessage } from "../handlers/settings-message.ts";
import { ClusterStream } from "./cluster-stream.ts";
import { describe, settingsIn } from "./describe.ts";
import { groupOf, LeaderRoute, type LeaderWork, type RouteContext } from "./leader-route.ts";
import { callPeer, itself, type Peers } from "./peers.ts";
import { notKnownYet, type RequestLabel } from "./rejections.ts";
import { RemoteView } from "./remote-view.ts";
import type { ServedStream } from "./served-stream.ts";
import { type Events, Waits } from "./waits.ts";

/** This node's streams, kept in step with the catalogue. */
export interface KnownStreams extends Streams<LogStream> {
  create: LocalStreams["create"];
  audit: LocalStreams["audit"];
  /** Resolves once all changes of the catalogue that are committed here are applied. */
  caughtUp(): Promise<void>;
}

export interface ClusterStreamsOptions {
  readonly local: KnownStreams;
  readonly peers: Peers;
  readonly clock: Clock;
  readonly limits: Limits;
  /** Nodes that hold a group, in the order in which to ask them. This node may be among them. */
  readonly holders: (group: number) => readonly string[];
  /** Whether gossip considers another node alive. */
  readonly isAlive: (node: string) => boolean;
  /** Fires when `isAlive` may have changed. */
  readonly onMembers: Events;
  /** Whether an append creates a stream that doesn't exist. */
  readonly createOnAppend: boolean;
}

export class ClusterStreams implements Streams<ServedStream> {
  readonly #local: KnownStreams;
  readonly #context: RouteContext;
  readonly #createOnAppend: boolean;
  /**
   * Views of streams that aren't on this node. The map is weak, so a view is freed when its stream is deleted, no
   * matter which node deletes it.
   */
  readonly #views = new WeakMap<LogStream, RemoteView>();

  constructor({ local, createOnAppend, ...options }: ClusterStreamsOptions) {
    this.#local = local;
    this.#createOnAppend = createOnAppend;
    this.#context = { ...options, waits: new Waits(options.clock), leaders: new Map() };
  }

  get(name: string, streamId?: number, client: Client = itself): ClusterStream {
    return this.#served(this.#local.get(name, streamId), client);
  }

  async find(name: string, streamId?: number, client: Client = itself): Promise<ClusterStream> {
    try {
      return this.get(name, streamId, client);
    } catch (error) {
      if (!isNotFound(error)) throw error;
      await this.caughtUp(client, name);
      return this.get(name, streamId, client);
    }
  }

  /** @param what The beginning of the error message if the catalogue has no leader. */
  async caughtUp(
    client: Client = itself,
    name = "",
    what = name === "" ? "Cannot read the list of streams" : `Cannot find stream "${name}"`,
  ): Promise<void> {
    await this.#served(this.#local.get(metaName), asItself(client)).confirm({ what, stream: name, isLookup: true });
    await this.#local.caughtUp();
  }

  async getForAppend(name: string, streamId?: number, client: Client = itself): Promise<ServedStream> {
    if (!this.#createOnAppend || streamId !== undefined || this.#isKnown(name)) {
      return await this.find(name, streamId, client);
    }
    try {
      return (await this.#create(name, client, () => this.#createdByAppend(name, client))).stream;
    } catch (error) {
      // Another client created it with other settings. The append goes to any stream of that name.
      if (!(error instanceof TailraceError && error.reason === "stream_exists")) throw error;
      return await this.find(name, undefined, client);
    }
  }

  async create(
    name: string,
    settings: Partial<StreamSettings>,
    client: Client = itself,
  ): Promise<{ stream: ServedStream; created: boolean }> {
    const current = (there: LogStream) => this.#currentSettings(there, client);
    return await this.#create(name, client, () => this.#local.create(name, settings, client, current), settings);
  }

  async delete(name: string, streamId?: number, client: Client = itself): Promise<number> {
    const { id: known } = await this.find(name, streamId, client);
    try {
      return await this.#delete(name, known, client);
    } catch (error) {
      if (streamId !== undefined || !isNotFound(error)) throw error;
      // Another stream may have the name now.
      await this.caughtUp(client, name);
      const { id } = await this.find(name, undefined, client);
      if (id === known) throw error;
      return await this.#delete(name, id, client);
    }
  }

  async listable(client: Client = itself): Promise<void> {
    if (this.#local.get(metaName).log.replica?.isIncomplete) await this.caughtUp(client);
  }

  list(request: { prefix: string; after?: string; limit: number }, client: Client = itself): StreamPage<ClusterStream> {
    const { streams, ...rest } = this.#local.list(request, client);
    return { streams: streams.map((stream) => this.#served(stream, client)), ...rest };
  }

  onChange(listener: CatalogueListener): () => void {
    return this.#local.onChange(listener);
  }

  /** Ends all waits for a leader. Each waiting request fails with an error that states its outcome, if known. */
  giveUp(): void {
    this.#context.waits.end();
  }

  /**
   * Returns a stream's settings. If `matters` returns true for them, they are confirmed with the leader, because a
   * follower may lack the latest changes.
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
  async endLog(group: number, replica: Replica | undefined): Promise<void> {
    const { peers } = this.#context;
    const gone = () => streamNotFound(`with id ${group}`);
    const route = new LeaderRoute(this.#context, { id: group, replica, gone }, itself);
    await route.lead({
      label: { what: `Cannot close the log of the stream with id ${group}`, stream: "" },
      here: () => replica?.end() ?? Promise.reject(new NotLeaderError(group, null)),
      there: async (node, callOptions) => {
        const request = { clusterId: peers.clusterId, group: fromPosition(group) };
        await callPeer(peers, node, PeerService.method.close, request, callOptions);
      },
      repeats: true,
    });
  }

  async cursors(client: Client = itself): Promise<ClusterStream> {
    const { peers } = this.#context;
    const { clusterId } = peers;
    await this.#createSystem(consumersName, {
      here: () => this.#local.cursors(),
      there: (node, callOptions) => callPeer(peers, node, PeerService.method.createCursors, { clusterId }, callOptions),
    });
    return this.get(consumersName, undefined, client);
  }

  isDeleted(id: number): boolean {
    return this.#local.isDeleted(id);
  }

  /**
   * Appends entries to `_audit`, and creates it if necessary. A retry with the same producer sequence is stored once.
   */
  async appendToAudit(payload: Uint8Array, producer: ProducerStamp): Promise<void> {
    const { peers } = this.#context;
    const { clusterId } = peers;
    const label = { what: `Cannot append to stream "${auditName}"`, stream: auditName };
    await this.#createSystem(auditName, {
      here: () => this.#local.audit(),
      there: (node, callOptions) => callPeer(peers, node, PeerService.method.createAudit, { clusterId }, callOptions),
    });
    const stream = this.#local.get(auditName);
    const request = { clusterId, records: payload, producerId: producer.id, sequence: fromPosition(producer.sequence) };
    await new LeaderRoute(this.#context, groupOf(stream), itself).lead<unknown>({
      label,
      here: () => stream.append(payload, { producer, bySystem: true }),
      there: (node, callOptions) => callPeer(peers, node, PeerService.method.appendAudit, request, callOptions),
      repeats: true,
    });
  }

  /** Asks the leader of `_meta` to create a system stream if it doesn't exist, and waits until this node knows it. */
  async #createSystem(name: string, creation: Pick<LeaderWork<unknown>, "here" | "there">): Promise<void> {
    if (this.#isKnown(name)) return;
    const label = { what: `Cannot create stream "${name}"`, stream: name };
    await this.#metaRoute(itself).lead({ label, ...creation, repeats: true });
    if (!(await this.#untilChanged(() => this.#isKnown(name)))) throw notKnownYet(label, this.#context.limits);
  }

  /** Deletes the stream with this id. Retries are safe: they don't affect a later stream of the same name. */
  async #delete(name: string, id: number, client: Client): Promise<number> {
    const { peers } = this.#context;
    try {
      await this.#metaRoute(client).lead<unknown>({
        label: { what: `Cannot delete stream "${name}"`, stream: name },
        here: () => this.#local.delete(name, id, client),
        there: (node, callOptions) =>
          callPeer(peers, node, StreamService.method.deleteStream, { name, streamId: fromPosition(id) }, callOptions),
        repeats: true,
      });
    } catch (error) {
      if (!isNotFound(error) || !hasUnknownOutcome(error)) throw error;
    }
    await this.#untilChanged(() => !this.#isKnown(name, id));
    return id;
  }

  /** Asks the leader of `_meta` to create a stream, and waits until this node knows it. */
  async #create(
    name: string,
    client: Client,
    here: () => Promise<{ stream: LogStream; created: boolean }>,
    settings: Partial<StreamSettings> = {},
  ): Promise<{ stream: ServedStream; created: boolean }> {
    const { peers } = this.#context;
    const label = { what: `Cannot create stream "${name}"`, stream: name };
    const { id, created } = await this.#metaRoute(client).lead({
      label,
      here: async () => {
        const { stream, created: isNew } = await here();
        return { id: stream.id, created: isNew };
      },
      there: async (node, callOptions) => {
        const request = { name, settings: givenSettingsMessage(settings) };
        const answer = await callPeer(peers, node, StreamService.method.createStream, request, callOptions);
        return { id: toPosition(answer.stream?.id ?? 0n, "id"), created: answer.created };
      },
      // A retry finds the stream with the same settings, and succeeds.
      repeats: true,
    });
    return { stream: await this.#known(name, id, label, client), created };
  }

  async #createdByAppend(name: string, client: Client): Promise<{ stream: LogStream; created: boolean }> {
    return { stream: await this.#local.getForAppend(name, undefined, client), created: true };
  }

  /** Waits until this node knows a stream that the leader of `_meta` created. */
  async #known(name: string, id: number, label: RequestLabel, client: Client): Promise<ServedStream> {
    const isHere = await this.#untilChanged(() => this.#isKnown(name, id));
    if (!isHere) throw notKnownYet(label, this.#context.limits);
    // A node that forwarded the create request needs only the stream's id. Don't make it wait while this node asks a
    // third node to describe the stream.
    return client.routing === "forwarded" ? this.#local.get(name, id) : this.get(name, id, client);
  }

  /** Settings of a stream as its leader has them. */
  async #currentSettings(there: LogStream, client: Client): Promise<StreamSettings> {
    const stream = this.#served(there, asItself(client));
    try {
      await stream.confirm();
      return settingsIn(await describe(stream));
    } catch (error) {
      // Without a leader the settings can't change, so the local ones are used.
      const isUnavailable = error instanceof TailraceError && ["not_ready", "fate_unknown"].includes(error.reason);
      if (isUnavailable) return there.settings;
      throw error;
    }
  }

  /** Waits for a change of the catalogue that another node made. */
  #untilChanged(holds: () => boolean): Promise<boolean> {
    const { waits, limits } = this.#context;
    return waits.until(holds, (listener) => this.#local.onChange(listener), limits.leaderMaxWaitMs);
  }

  #isKnown(name: string, id?: number): boolean {
    try {
      return this.#local.get(name, id) !== undefined;
    } catch (error) {
      if (isNotFound(error)) return false;
      throw error;
    }
  }

  #metaRoute(client: Client): LeaderRoute {
    return new LeaderRoute(this.#context, groupOf(this.#local.get(metaName)), client);
  }

  #served(local: LogStream, client: Client): ClusterStream {
    const parts = {
      context: this.#context,
      local,
      view: () => this.#viewOf(local),
      existingView: () => this.#views.get(local),
    };
    return new ClusterStream({ ...parts, client });
  }

  #viewOf(stream: LogStream): RemoteView {
    const { name, id } = stream;
    const known = this.#views.get(stream);
    if (known !== undefined) return known;
    const view = new RemoteView(this.#context, groupOf(stream), { name, id });
    this.#views.set(stream, view);
    return view;
  }
}

/**
 * The client identity for lookups that this node makes while it serves a request. Such lookups are forwarded even if
 * the request itself must not be.
 */
function asItself({ address, trace, remainingMs }: Client): Client {
  return { ...itself, address, trace, remainingMs };
}

function isNotFound(error: unknown): error is TailraceError {
  return error instanceof TailraceError && error.code === "not_found";
}

/** Whether an earlier attempt may have succeeded. */
function hasUnknownOutcome({ facts }: TailraceError): boolean {
  return facts.fate === "unknown";
}
