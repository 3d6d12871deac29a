/**
 * Runs the routing of `server/forward/` on the simulated nodes, so that clients can read through any of them. Requests
 * and responses are serialized as on a peer port. They are lost if a link is cut, or a process has ended.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { AssertionError } from "../../base/assert.ts";
import { defaultLimits as limits } from "../../model/limits.ts";
import { nodeOf } from "../../raft/types.ts";
import { ClusterStreams } from "../../server/forward/cluster-streams.ts";
import { describe } from "../../server/forward/describe.ts";
import { failureHere } from "../../server/forward/leader-route.ts";
import { NoResponseError, type PeerCallOptions, pathOf, UnreachableError } from "../../server/forward/peers.ts";
import { nodeLags, noHolder, notLeader } from "../../server/forward/rejections.ts";
import { Waits } from "../../server/forward/waits.ts";
import { readQuery } from "../../server/service/operations/requests.ts";
import { readResponse } from "../../server/service/operations/responses.ts";
import type { Requester } from "../../stream/types.ts";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { LogService, type ReadRequest, type ReadResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { CatalogueProcess, CatalogueWorld } from "./node.ts";

const forwarded: Requester = { address: "", routing: "forwarded" };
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
    this.streams = new ClusterStreams({
      local,
      limits,
      clock: driver.options.clock,
      createOnAppend: false,
      holders: (group) => [...new Set([...local.nodesOf(group), ...(driver.group(group)?.voters ?? []).map(nodeOf)])],
      isAlive: (node) => this.#processOf(node) !== undefined && !world.network.isCut(self, node),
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

  /** The steps of the operation Read, without its limits and its wait for new records. */
  async read(request: ReadRequest, requester: Requester): Promise<ReadResponse> {
    const query = readQuery(request, limits, "stored");
    const { atLeastOffset, endOffset, maxBytes } = query;
    const stream = await this.streams.find(query.stream, query.streamId, requester);
    if (query.isLinearizable) await stream.confirm();
    if (atLeastOffset !== undefined) {
      await stream.ready();
      const isReached = () => stream.closed || stream.highWatermark >= atLeastOffset;
      const waits = new Waits(this.#process.driver.options.clock);
      if (!(await waits.until(isReached, (listener) => stream.watch(listener), query.waitMs)))
        throw nodeLags(stream.name, atLeastOffset, { logStart: stream.logStart, nextOffset: stream.highWatermark });
    }
    const startOffset = await stream.resolve(query.start);
    const { batches, nextOffset } = await stream.read({ startOffset, endOffset, maxBytes, controlBatches: false });
    const { id: streamId, logStart, highWatermark, lagMs, settings: keeping } = stream;
    const isAtClose = stream.closed && nextOffset >= highWatermark;
    return readResponse(
      { batches, streamId, nextOffset, logStart, highWatermark, lagMs, isAtClose, keeping, isImmutable: false },
      "payload",
      "protobuf",
    );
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
