/**
 * The membership part of a node: a real folder and a real port, but no log. It saves the identity of the cluster that
 * it joins in a file, in place of `_meta`.
 * @module
 */
import * as fs from "node:fs/promises";
import { pino } from "pino";
import { gossipSettings } from "../../../src/gossip/settings.ts";
import { type EventLoop, systemClock } from "../../../src/host/clock.ts";
import type { Disk } from "../../../src/host/disk.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { resolveHost } from "../../../src/host/name-lookup.ts";
import { nodeDisk } from "../../../src/host/node-disk.ts";
import { systemRandom } from "../../../src/host/random.ts";
import { Http2Client } from "../../../src/http/http2-client.ts";
import { type Membership, openMembership } from "../../../src/membership/membership.ts";
import type { MembershipSettings } from "../../../src/membership/membership-options.ts";
import type { Resolve } from "../../../src/membership/seeds.ts";
import { ThrottledLog } from "../../../src/membership/throttled-log.ts";
import type { Found, JoinResponse } from "../../../src/membership/types.ts";
import type { ClusterOptions } from "../../../src/model/cluster-options.ts";
import { MemberNetwork } from "../../../src/peer/member-network.ts";
import { createPeerPort, type PeerPort } from "../../../src/peer/peer-port.ts";
import { Transports } from "../../../src/peer/transports.ts";

export interface MemberNodeOptions extends Partial<ClusterOptions> {
  readonly folder: string;
  readonly host?: string;
  /** The port of an earlier run. */
  readonly port?: number;
  readonly resolve?: Resolve;
  readonly disk?: Disk;
  /** The node responds to no join request until this resolves. */
  readonly opensAfter?: Promise<void>;
  /** How many seconds its clock is ahead. */
  readonly aheadSeconds?: number;
}

/** Short intervals, for fast tests. */
export const quick: MembershipSettings = {
  probeIntervalMs: 100,
  slowProbeIntervalMs: 300,
  gossip: gossipSettings("lan", { probeIntervalMs: 200, probeTimeoutMs: 100, gossipIntervalMs: 50 }),
};

export class MemberNode {
  readonly id: string;
  readonly membership: Membership;
  /** Its peer address. */
  readonly address: string;
  readonly log: readonly string[];
  readonly #port: PeerPort;

  private constructor(parts: {
    id: string;
    membership: Membership;
    address: string;
    log: readonly string[];
    port: PeerPort;
  }) {
    this.id = parts.id;
    this.membership = parts.membership;
    this.address = parts.address;
    this.log = parts.log;
    this.#port = parts.port;
  }

  /** Starts a node. Once `clusterId` is set, the cluster is stored in its folder. */
  static async start(id: string, options: MemberNodeOptions): Promise<MemberNode> {
    const { folder, host = "127.0.0.1", aheadSeconds = 0 } = options;
    await fs.mkdir(folder, { recursive: true });
    const log: string[] = [];
    const logger = pino({ base: null }, { write: (line: string) => log.push(JSON.parse(line).msg) });
    const clock: EventLoop = { ...systemClock, nowMicros: () => systemClock.nowMicros() + aheadSeconds * 1e6 };
    const throttledLog = new ThrottledLog(logger, clock);
    let membership: Membership | undefined;
    const port = createPeerPort({
      ...{
        throttledLog,
        clock,
        logger,
        members: () => membership,
        sessions: () => undefined,
        health: () => undefined,
        copies: async () => undefined,
      },
    });
    const { port: number, url } = await port.listen({ host, port: options.port ?? 0 });
    const address = url.slice("http://".length);
    const kept = await keptIn(folder);
    const diskId = await diskOf(folder);
    let firstBatch: JoinResponse | undefined = kept && firstBatchOf(kept);
    membership = await openMembership({
      ...{ nodeId: id, diskId, version: "test", folder, throttledLog, clock, logger },
      ...(kept ? { clusterId: kept.clusterId } : {}),
      isEmpty: () => !kept,
      isLost: () => false,
      options: {
        ...{ peerListen: { host, port: number }, seeds: [], region: "here", role: "voter", votersWanted: 3 },
        ...options,
      },
      peerAddress: options.advertisePeer ?? address,
      apiUrl: `http://${host}:1`,
      firstBatch: () => firstBatch,
      hasFolder: async () => (await fs.readFile(`${folder}/disk`, "utf8").catch(() => "")) === diskId,
      mustEnd: (why) => logger.fatal(why.message),
      net: new MemberNetwork(
        new Transports(
          (to) => new Http2Client(to, { clock: systemClock, connectMaxMs: 2_000, pingIntervalMs: 1_000 }),
          systemClock,
        ),
      ),
      resolve: options.resolve ?? resolveHost,
      ...{ random: systemRandom, disk: options.disk ?? nodeDisk(), hash: systemHash, settings: quick },
    });
    void membership.staysOut.then(() => port.close());
    void membership.found.then(async (found) => {
      await fs.writeFile(`${folder}/found`, JSON.stringify(found));
      await options.opensAfter;
      firstBatch = firstBatchOf(found);
    });
    return new MemberNode({ id, membership, address, log, port });
  }

  get port(): number {
    return Number(this.address.slice(this.address.lastIndexOf(":") + 1));
  }

  /** Ids of the members that it considers alive, including itself. */
  get alive(): string[] {
    return this.membership
      .members()
      .filter(({ state }) => state === "alive")
      .map(({ id }) => id);
  }

  /** The number of matching lines in its log. */
  timesLogged(what: RegExp): number {
    return this.log.filter((line) => what.test(line)).length;
  }

  /** Stops it without an announcement. */
  async kill(): Promise<void> {
    this.membership.stop();
    await this.#port.close(0);
  }
}

/** Each folder has its own disk id. */
async function diskOf(folder: string): Promise<string> {
  const path = `${folder}/disk`;
  const known = await fs.readFile(path, "utf8").catch(() => undefined);
  if (known !== undefined) return known;
  const made = Buffer.from(systemRandom.bytes(16)).toString("hex");
  await fs.writeFile(path, made);
  return made;
}

async function keptIn(folder: string): Promise<Found | undefined> {
  const text = await fs.readFile(`${folder}/found`, "utf8").catch(() => undefined);
  return text === undefined ? undefined : JSON.parse(text);
}

function firstBatchOf(found: Found): JoinResponse {
  const voters = found.kind === "bootstrapped" ? found.replicas : found.voters;
  const checkpoint = new TextEncoder().encode(`cluster ${found.clusterId}`);
  return { firstBatch: { checkpoint, startOffset: 0, appendTimeMicros: 7 }, voters };
}
