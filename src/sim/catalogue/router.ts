/**
 * Runs the routing of `routing/` and the sweep on the simulated nodes, so that clients can call any of them.
 * Requests and responses are serialized as on a peer port. They are lost if a link is cut, or a process has ended.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { AssertionError } from "../../base/assert.ts";
import { sleep } from "../../base/sleep.ts";
import { defaultLimits as limits } from "../../model/limits.ts";
import { DormantSweep } from "../../placement/sweep.ts";
import { nodeOf } from "../../raft/types.ts";
import { reportEnds } from "../../replica/log-ends.ts";
import { ClusterStreams } from "../../routing/cluster-streams.ts";
import { Contacts } from "../../routing/contacts.ts";
import { describe } from "../../routing/describe.ts";
import { failureHere } from "../../routing/leader-route.ts";
import { NoResponseError, type PeerCallOptions, pathOf, UnreachableError } from "../../routing/peers.ts";
import { nodeLags, noHolder, notLeader } from "../../routing/rejections.ts";
import { Waits } from "../../routing/waits.ts";
import { appendCommand, readQuery } from "../../server/service/operations/requests.ts";
import { appendResponseBytes, readResponse } from "../../server/service/operations/responses.ts";
import { whenStale } from "../../server/service/operations/staleness.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { Requester } from "../../stream/types.ts";
import { toBatchMessage } from "../../wire/batch-message.ts";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { LogService, type ReadRequest, type ReadResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { count } from "../cluster/world.ts";
import type { CatalogueProcess, CatalogueWorld } from "./node.ts";

const forwarded: Requester = { address: "", routing: "forwarded" };
export const appendForwarded = "an append was forwarded";
const pingMaxMs = 3_000;
const routers = new WeakMap<CatalogueProcess, Router>();

export function routerOf(world: CatalogueWorld, process: CatalogueProcess): Router {
  const router = routers.get(process) ?? new Router(world, process);
  routers.set(process, router);
  return router;
}

export class Router {
  readonly streams: ClusterStreams;
  readonly #world: CatalogueWorld;
  readonly #process: CatalogueProcess;

  constructor(world: CatalogueWorld, process: CatalogueProcess) {
    const { node: self, streams: local, driver } = process;
    this.#world = world;
    this.#process = process;
    const { clock } = driver.options;
    const sweep = this.#startSweep();
    const ping = async (node: string) => (await this.#reach(node)) !== undefined;
    const alive = () => world.nodes.map(({ id }) => id).filter((node) => node !== self && this.#processOf(node));
    this.streams = new ClusterStreams({
      local,
      limits,
      clock,
      contacts: new Contacts({ clock, ping, alive, regained: (node) => sweep.regained(node) }),
      createOnAppend: false,
      holders: (group) => [
        ...new Set([...local.catalogue.nodesOf(group), ...(driver.group(group)?.voters ?? []).map(nodeOf)]),
      ],
      // Gossip finds a way around a cut link.
      isAlive: (node) => this.#processOf(node) !== undefined,
      onMembers: () => () => {},
      peers: {
        self,
        clusterId: "",
        addressOf: (nodeId) => ({ nodeId, url: "" }),
        call: (node, path, message, options) => this.#call(node, path, message, options),
        openAppendStream: () => {
          throw new AssertionError("simulated clients don't pipeline appends");
        },
      },
    });
  }

  #startSweep(): DormantSweep {
    const { node: self, streams, logs, driver } = this.#process;
    const { nodes } = this.#world;
    const sweep = new DormantSweep({
      driver,
      isObserver: nodes.some(({ id, isObserver }) => id === self && isObserver),
      streams: {
        isCurrent: () => logs.isCatalogueCurrent,
        voters: () => driver.group(metaGroup)?.voters.map(nodeOf) ?? [],
        all: () => streams.catalogue.streams(),
        entry: (id) => streams.catalogue.stream(id),
        isDeleted: (id) => streams.isDeleted(id),
      },
      peers: () => nodes.filter(({ id, process }) => id !== self && process !== undefined),
      askEnds: async (node, request) => {
        const peer = await this.#reach(node);
        if (peer === undefined) throw new UnreachableError(`${node} did not respond`);
        return reportEnds(peer.driver, request);
      },
      wake: (group) => this.streams.wake(group, logs.replica(group)),
    });
    streams.onChange((events) => {
      for (const { kind, stream } of events) if (kind !== "deleted") sweep.changed(stream);
    });
    return sweep;
  }

  /** Resolves with the process of another node after a round trip, or with undefined after a timeout. */
  async #reach(node: string): Promise<CatalogueProcess | undefined> {
    const { network } = this.#world;
    const { node: self, driver } = this.#process;
    const isCut = network.isCut(self, node) || network.isCut(node, self);
    await sleep(driver.options.clock, isCut ? pingMaxMs : network.plan.delayMaxMs);
    return isCut ? undefined : this.#processOf(node);
  }

  /** The steps of the operation Read, without its limits. */
  async read(request: ReadRequest, requester: Requester): Promise<ReadResponse> {
    const query = readQuery(request, limits, "stored");
    const { atLeastOffset, endOffset, maxBytes } = query;
    const stream = await this.streams.find(query.stream, query.streamId, requester);
    const { clock } = this.#process.driver.options;
    const waits = new Waits(clock);
    if (query.isLinearizable) await stream.confirm();
    if (atLeastOffset !== undefined) {
      await stream.ready();
      const isReached = () => stream.closed || stream.highWatermark >= atLeastOffset;
      if (!(await waits.until(isReached, (listener) => stream.watch(listener), query.waitMs)))
        throw nodeLags(stream.name, atLeastOffset, { logStart: stream.logStart, nextOffset: stream.highWatermark });
    }
    const startOffset = await stream.resolve(query.start);
    const isReadable = () => stream.closed || stream.highWatermark !== startOffset || endOffset !== undefined;
    const stop = whenStale(clock, stream, () => waits.end());
    await waits.until(isReadable, (listener) => stream.watch(listener), query.waitMs).finally(stop);
    const isStale = !query.isLinearizable && stream.isStale();
    const { batches, nextOffset } = await stream.read({ startOffset, endOffset, maxBytes, controlBatches: false });
    const { id: streamId, logStart, highWatermark, lagMs, settings: keeping } = stream;
    const closeReason = nextOffset >= highWatermark ? stream.closeReason : undefined;
    const response = readResponse({
      batches,
      streamId,
      nextOffset,
      logStart,
      highWatermark,
      lagMs,
      isStale,
      closeReason,
      keeping,
      isImmutable: false,
    });
    response.batches = batches.map(({ batch, skip, take }) => toBatchMessage(batch, skip, take, "payload"));
    return response;
  }

  #call(node: string, path: string, message: Uint8Array, { timeoutMs, signal }: PeerCallOptions): Promise<Uint8Array> {
    const { network } = this.#world;
    const { node: self, driver } = this.#process;
    const { clock } = driver.options;
    const delayMs = network.plan.delayMaxMs / 2;
    return new Promise((resolve, reject) => {
      const giveUp = () => reject(new NoResponseError(`${node} did not respond`));
      const respond = (settle: () => void) => {
        if (!network.isCut(node, self)) clock.after(delayMs, settle);
      };
      clock.after(timeoutMs, giveUp);
      signal.addEventListener("abort", giveUp);
      clock.after(delayMs, () => {
        if (network.isCut(self, node)) return;
        const process = this.#processOf(node);
        if (process === undefined) return reject(new UnreachableError(`${node} is down`));
        const served = routerOf(this.#world, process).#serve(path, message);
        served.then(
          (response) => process.isAlive && respond(() => resolve(response)),
          (error: unknown) => process.isAlive && respond(() => reject(error)),
        );
      });
    });
  }

  async #serve(path: string, message: Uint8Array): Promise<Uint8Array> {
    switch (path) {
      case pathOf(LogService.method.read): {
        const { input, output } = LogService.method.read;
        return toBinary(output, await this.read(fromBinary(input, message), forwarded));
      }
      case pathOf(LogService.method.append): {
        const request = fromBinary(LogService.method.append.input, message);
        const { stream: name, streamId, payload, options } = appendCommand(request, new Uint8Array(0));
        const result = await (await this.streams.find(name, streamId, forwarded)).append(payload, options);
        count(this.#world, appendForwarded);
        return appendResponseBytes(result);
      }
      case pathOf(StreamService.method.getStream): {
        const { input, output } = StreamService.method.getStream;
        const found = await this.streams.find(fromBinary(input, message).name, undefined, forwarded);
        return toBinary(output, create(output, { stream: await describe(found) }));
      }
      case pathOf(PeerService.method.confirm): {
        const { input, output } = PeerService.method.confirm;
        const index = await this.#readIndex(Number(fromBinary(input, message).group));
        return toBinary(output, create(output, { index: BigInt(index) }));
      }
      default:
        throw new AssertionError(`simulated nodes don't serve ${path}`);
    }
  }

  async #readIndex(group: number): Promise<number> {
    const label = { what: `Cannot confirm group ${group}`, stream: "" };
    const replica = this.#process.driver.group(group);
    if (replica === undefined) throw noHolder(label);
    try {
      return await replica.linearize();
    } catch (error) {
      const failure = failureHere(error);
      if (failure.kind !== "no effect") throw error;
      throw notLeader(label, failure.leader === undefined ? undefined : { nodeId: failure.leader, url: "" });
    }
  }

  #processOf(node: string): CatalogueProcess | undefined {
    return this.#world.nodes.find(({ id }) => id === node)?.process;
  }
}
