/**
 * A node's archive, as the operations of ArchiveService see it. It is loaded only if the node has an archive.
 * @module
 */

import * as path from "node:path";
import { create } from "@bufbuild/protobuf";
import type { Logger } from "pino";
import { ArchiveError, sentencesOf } from "../../../archive/archive-error.ts";
import type { CheckedObjects } from "../../../archive/live/check.ts";
import {
  defaultCacheBytes,
  defaultSweepIntervalMs,
  NodeArchive,
  type NodeArchiveOptions,
  type Problem,
} from "../../../archive/live/node-archive.ts";
import type { Standing } from "../../../archive/live/ownership.ts";
import { awaitOwnIteration } from "../../../archive/pacing.ts";
import type { OpenStore } from "../../../archive/store.ts";
import { present } from "../../../base/assert.ts";
import type { Fault } from "../../../base/fault.ts";
import { shared } from "../../../base/shared-run.ts";
import { settlesWithin, sleep } from "../../../base/sleep.ts";
import { hex } from "../../../base/units.ts";
import type { Host } from "../../../host/host.ts";
import { isBucket } from "../../../model/archive-location.ts";
import { TailraceError } from "../../../model/errors.ts";
import type { Notice } from "../../../model/notice.ts";
import { type ArchiveView, archiveProbeMaxMs } from "../../../routing/archive-view.ts";
import type { AgreedClock } from "../../../stream/agreed-clock.ts";
import { gapOf } from "../../../stream/archived-log.ts";
import type { LocalStream } from "../../../stream/local-stream.ts";
import type { LocalStreams } from "../../../stream/local-streams.ts";
import { firstLevel } from "../../../wire/features.ts";
import {
  type AdoptArchiveResponse,
  AdoptArchiveResponseSchema,
  type ArchiveNode,
  ArchiveNodeSchema,
  ArchiveStanding,
  type CheckArchiveResponse,
  CheckArchiveResponseSchema,
  type ListStrandedObjectsResponse,
  ListStrandedObjectsResponseSchema,
  type ReadStrandedObjectResponse,
} from "../../../wire/gen/tailrace/v1/archive_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import type { NodeState } from "../context.ts";
import { clusterLogs } from "./cluster-logs.ts";
import { strandedNotices, strandedPage, strandedRecords } from "./stranded.ts";

export interface ServedArchiveOptions {
  readonly host: Pick<Host, "clock" | "random" | "disk">;
  readonly store: OpenStore;
  readonly location: string;
  readonly cacheBytes?: number | undefined;
  readonly sweepIntervalMs?: number | undefined;
  readonly sizes?: NodeArchiveOptions["sizes"];
  readonly isInCluster: boolean;
  readonly logger: Logger;
  /** Changes while the node starts. */
  readonly status: { readonly nodeId: string; readonly state: NodeState; readonly streams: LocalStreams | undefined };
  readonly fault: Fault;
  readonly time: AgreedClock;
}

type OwnershipFacts = Pick<ArchiveNode, "standing" | "ownerClusterId" | "claimId" | "obstacle">;

const standings: Record<Standing, ArchiveStanding> = {
  owned: ArchiveStanding.OWNED,
  adoptable: ArchiveStanding.ADOPTABLE,
  foreign: ArchiveStanding.FOREIGN,
  absent: ArchiveStanding.ABSENT,
};

const recoveries = {
  upload: "Uploads to the archive succeed again",
  read: "Reads from the archive succeed again",
  sweep: "This node no longer fails to sweep the archive: it has succeeded, or another node sweeps now",
};

const failures = {
  upload: { severity: "warning", what: "uploads to the archive fail, so the disk may fill up" },
  read: { severity: "problem", what: "reads from the archive fail" },
  sweep: { severity: "warning", what: "deleted records can't be removed from the archive" },
} as const;

const nothingChecked: CheckedObjects = { objects: 0, bytes: 0, faults: [], nextIndex: undefined };

const loadingMaxMs = 1_000;
/** Streams that are visited without a pause. */
const sliceStreams = 10_000;
/** A count of more streams runs in the background, and is repeated only after a pause for each further stream. */
const countedAtOnceMax = 50_000;
const countPausePerStreamMs = 0.3;
const obstacleMaxAgeMs = 5_000;
const readErrorMaxAgeMs = 300_000;
/** An adoption reads the owner object, then writes it. */
const adoptionMaxMs = 10_000;

export class ServedArchive implements ArchiveView {
  readonly live: NodeArchive;
  readonly #options: ServedArchiveOptions;
  readonly #clock: Host["clock"];
  readonly #location: string;
  readonly #cacheBytes: number;
  readonly #readOwner = shared(() => this.#created.then(() => this.live.ownership.read()));
  readonly #retryFailedReads = shared(() => this.live.retryFailedReads());
  /** The same for each attempt, because the write of a failed one may still arrive. */
  readonly #claimId: string;
  readonly #claim = shared(() =>
    this.live.ownership.claim(this.#streams.catalogue.uses(firstLevel) ? this.#claimId : undefined),
  );
  /** The result of the last read of the owner object. Undefined before the first. */
  #known: { readonly obstacle: string; readonly atMs: number } | undefined;
  /** When the last obstacle was found to be gone. Earlier errors are outdated. */
  #recoveredAtMicros = 0;
  #isRefreshing = false;
  #archivedBytes = 0;
  #countAtMs = 0;
  #created = Promise.resolve();
  #failedClaim: { activity: "claim"; message: string; atMicros: number } | undefined;

  constructor(options: ServedArchiveOptions) {
    const { location, cacheBytes = defaultCacheBytes, sweepIntervalMs = defaultSweepIntervalMs } = options;
    const { host, store, logger, fault, time } = options;
    this.#clock = host.clock;
    this.#claimId = hex(host.random.bytes(16));
    this.#options = options;
    this.#location = location;
    this.#cacheBytes = cacheBytes;
    this.live = new NodeArchive({
      store,
      cacheBytes,
      sweepIntervalMs,
      sizes: options.sizes,
      clock: this.#clock,
      time,
      pause: () => awaitOwnIteration(host.clock),
      broken: fault.raise,
      notify: (activity, problem) => {
        if (problem !== undefined) return logger.warn({ activity }, problem);
        logger.info({ activity }, recoveries[activity]);
        if (this.#known?.obstacle) this.#refreshObstacle();
      },
    });
  }

  /** Must be called as soon as the streams are open. */
  follow(streams: LocalStreams): void {
    if (streams.catalogue.facts.archiveId === undefined) this.#created = this.#createFolder();
    this.live.follow(streams, clusterLogs(this.#options.status));
  }

  /**
   * Of the streams whose state is loaded. After a start, retention loads them all by and by. Among very many, this is
   * the result of the last count.
   */
  get archivedBytes(): number {
    if (!this.#isInUse) return 0;
    if (this.#clock.monotonicMs() >= this.#countAtMs) this.#countBytes().catch(this.#options.fault.raise);
    return this.#archivedBytes;
  }

  async #countBytes(): Promise<void> {
    const { residents, catalogue } = this.#streams;
    let [bytes, visited] = [0, 0];
    this.#countAtMs = Number.POSITIVE_INFINITY;
    for (const id of residents.mayBeArchived()) {
      if (++visited > countedAtOnceMax && visited % sliceStreams === 0) await sleep(this.#clock, 0);
      const kept = residents.archivedBytesOf(id) ?? 0;
      if (kept > 0 && this.#isCountedHere(catalogue.nodesOf(id))) bytes += kept;
    }
    this.#archivedBytes = bytes;
    this.#countAtMs = this.#clock.monotonicMs() + countPausePerStreamMs * (visited - countedAtOnceMax);
  }

  /**
   * For `tailrace cluster status`, which must not wait for the store. The owner is read once, and again only while there
   * is an obstacle. A later obstacle shows as a failed activity.
   */
  notices(): Notice[] {
    this.#refreshObstacle();
    const todo = 'Run "tailrace archive status"';
    const obstacle = this.#known?.obstacle;
    const stranded = strandedNotices(this.live.strandedCount);
    if (obstacle) {
      const what = "nothing is uploaded to the archive, so the disk may fill up";
      return [{ kind: "archive_unusable", severity: "warning", what, todo: obstacle.replace(/\.$/, "") }, ...stranded];
    }
    const notices = this.#problems.map(({ activity }) => ({
      kind: `archive_${activity}_fails`,
      ...failures[activity],
      todo,
    }));
    return [...notices, ...stranded];
  }

  async status(): Promise<ArchiveNode> {
    const retried = settlesWithin(this.#clock, this.#retryFailedReads(), archiveProbeMaxMs);
    const [ownership, isLoaded] = await Promise.all([this.#ownership(), this.#loadStreams(), retried]);
    const { backlog, lastSweepMicros, cachedBytes } = this.live;
    const failedClaim = this.#isInUse ? undefined : this.#failedClaim;
    return create(ArchiveNodeSchema, {
      nodeId: this.#options.status.nodeId,
      location: this.#location,
      ...ownership,
      archivedBytes: fromPosition(this.archivedBytes),
      isCounting: !isLoaded,
      backlogStreams: fromPosition(backlog.streams),
      backlogBytes: fromPosition(backlog.bytes),
      lagMs: fromPosition(Math.round(backlog.lagMs)),
      problems: [...(failedClaim ? [failedClaim] : []), ...this.#problems].map(({ activity, message, atMicros }) => ({
        activity,
        message,
        time: fromMicros(atMicros),
      })),
      lastSweep: lastSweepMicros === undefined ? undefined : fromMicros(lastSweepMicros),
      cachedBytes: fromPosition(cachedBytes),
      cacheMaxBytes: fromPosition(this.#cacheBytes),
    });
  }

  async claim(): Promise<boolean> {
    const claiming = this.#claimAndReport();
    if (await settlesWithin(this.#clock, claiming, archiveProbeMaxMs)) return await claiming;
    const why = `the claim to its location has not finished within ${archiveProbeMaxMs / 1000} s, and continues`;
    throw notReady("Cannot begin to use the archive", why);
  }

  async #claimAndReport(): Promise<boolean> {
    try {
      await this.#claim();
      this.#failedClaim = undefined;
      return true;
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
      const message = `Cannot begin to use the archive. ${error.message}`;
      if (message !== this.#failedClaim?.message) this.#options.logger.warn({ activity: "claim" }, message);
      this.#failedClaim = { activity: "claim", message, atMicros: this.#clock.nowMicros() };
      return false;
    }
  }

  async adopt(options: { readonly force: boolean }): Promise<AdoptArchiveResponse> {
    const { ownership } = this.live;
    const previous = await explained("Cannot adopt the archive", this.#within(ownership.adopt(options), adoptionMaxMs));
    this.#known = undefined;
    this.#recoveredAtMicros = this.#clock.nowMicros();
    const previousClusterId = previous?.clusterId ?? "";
    const adopted = previousClusterId !== ownership.self.clusterId;
    if (adopted) this.#options.logger.warn(`This cluster has adopted the archive at ${this.#location}`);
    return create(AdoptArchiveResponseSchema, { location: this.#location, previousClusterId, adopted });
  }

  async check(streamId: number, startIndex: number): Promise<CheckArchiveResponse> {
    const stream = this.#streams.byId(streamId);
    if (stream === undefined) throw notReady("Cannot check the archive", "the stream is being deleted");
    return await stream.log.pinned(this.#check(stream, startIndex));
  }

  async #check(stream: LocalStream, startIndex: number): Promise<CheckArchiveResponse> {
    const streamId = stream.id;
    await stream.confirm();
    const list = stream.log.machine.facts.archive;
    const what = `Cannot check the archive of stream "${stream.name}"`;
    const { objects, bytes, faults, nextIndex } =
      list === undefined ? nothingChecked : await explained(what, this.live.check(streamId, list, startIndex));
    // The sweep may have followed a trim or a deletion in the meantime.
    await stream.confirm();
    const { logStart } = stream.log.machine.facts;
    const gap = nextIndex === undefined ? gapOf(stream.log) : undefined;
    const unlisted = "neither on the disk nor in the stream's list of archived objects";
    const all = gap ? [...faults, { ...gap, key: "", why: unlisted }] : faults;
    return create(CheckArchiveResponseSchema, {
      streamId: fromPosition(streamId),
      objects: fromPosition(objects),
      bytes: fromPosition(bytes),
      faults: all
        .filter(({ endOffset }) => endOffset > logStart)
        .map(({ key, startOffset, endOffset, why }) => ({
          key,
          startOffset: fromPosition(Math.max(startOffset, logStart)),
          endOffset: fromPosition(endOffset),
          why,
        })),
      nextIndex: nextIndex === undefined ? undefined : fromPosition(nextIndex),
    });
  }

  async listStranded(pageToken: string): Promise<ListStrandedObjectsResponse> {
    const what = "Cannot list the stranded objects";
    // A data folder from before the first use may still own the archive.
    const standing = this.#isInUse ? undefined : (await this.#ownership()).standing;
    if (standing === ArchiveStanding.ABSENT) return create(ListStrandedObjectsResponseSchema);
    if (standing === ArchiveStanding.FOREIGN) {
      const todo = "If this cluster was restored from that one, restore it again with --archive and this location";
      throw new TailraceError("cluster_refused", {
        what,
        why: `${this.#location} has another cluster's archive`,
        todo,
      });
    }
    return await explained(what, strandedPage(this.live.survey, pageToken));
  }

  readStranded(key: string): Promise<ReadStrandedObjectResponse> {
    const read = this.live.ownership.checkReadable().then(() => strandedRecords(this.#options.store, key));
    return explained("Cannot read a stranded object", read);
  }

  discardStranded(): Promise<void> {
    return explained("Cannot discard the stranded objects", this.live.survey.discard());
  }

  get #streams(): LocalStreams {
    return present(this.#options.status.streams, "only a serving node is asked about its archive");
  }

  get #isInUse(): boolean {
    return this.#streams.catalogue.facts.archiveId !== undefined;
  }

  /** Whether this node is the preferred leader of a placement. So each stream counts on one node. */
  #isCountedHere(nodes: readonly string[]): boolean {
    const { isInCluster, status } = this.#options;
    return !isInCluster || nodes.length === 0 || nodes[0] === status.nodeId;
  }

  /** Resolves with whether `archivedBytes` is complete. */
  async #loadStreams(): Promise<boolean> {
    const streams = this.#streams;
    const endMs = this.#clock.monotonicMs() + loadingMaxMs;
    let visited = 0;
    for (const { id, nodes } of this.#isInUse ? streams.catalogue.scan() : []) {
      if (++visited % sliceStreams === 0) await sleep(this.#clock, 0);
      if (!this.#isCountedHere(nodes) || streams.residents.archivedBytesOf(id) !== undefined) continue;
      const stream = streams.peek(id) && streams.byId(id);
      if (stream === undefined) continue;
      const leftMs = endMs - this.#clock.monotonicMs();
      if (leftMs <= 0 || !(await settlesWithin(this.#clock, stream.ready(), leftMs))) return false;
    }
    return true;
  }

  /** Only `status` repeats a failed read, so its error ages. */
  get #problems(): Problem[] {
    const readsSinceMicros = this.#clock.nowMicros() - readErrorMaxAgeMs * 1000;
    return this.live.problems.filter(
      ({ activity, atMicros }) =>
        atMicros > this.#recoveredAtMicros && (activity !== "read" || atMicros > readsSinceMicros),
    );
  }

  #refreshObstacle(): void {
    const known = this.#known;
    const isCurrent = known && (known.obstacle === "" || this.#clock.monotonicMs() - known.atMs < obstacleMaxAgeMs);
    if (isCurrent || this.#isRefreshing) return;
    this.#isRefreshing = true;
    void this.#ownership()
      .catch(this.#options.fault.raise)
      .finally(() => {
        this.#isRefreshing = false;
      });
  }

  async #ownership(): Promise<OwnershipFacts> {
    const startMicros = this.#clock.nowMicros();
    const facts = await this.#readOwnership();
    if (this.#known?.obstacle && facts.obstacle === "") this.#recoveredAtMicros = startMicros;
    this.#known = { obstacle: facts.obstacle, atMs: this.#clock.monotonicMs() };
    return facts;
  }

  async #readOwnership(): Promise<OwnershipFacts> {
    try {
      const { standing, owner } = await this.#within(this.#readOwner(), archiveProbeMaxMs);
      const isUsable = standing === "owned" || (standing === "absent" && !this.#isInUse);
      const obstacle = isUsable ? "" : sentencesOf(this.live.ownership.explain(standing, owner));
      return {
        standing: standings[standing],
        ownerClusterId: owner?.clusterId ?? "",
        claimId: owner?.claimId ?? "",
        obstacle,
      };
    } catch (error) {
      if (!(error instanceof ArchiveError)) throw error;
      return { standing: ArchiveStanding.UNSPECIFIED, ownerClusterId: "", claimId: "", obstacle: error.message };
    }
  }

  /** In a cluster, or after the first use, a missing folder is more likely a missing mount. */
  async #createFolder(): Promise<void> {
    if (this.#options.isInCluster || isBucket(this.#location)) return;
    // If this fails, the first request fails with a better error.
    await this.#options.host.disk.makeFolder(path.resolve(this.#location), { isPrivate: true }).catch(() => {});
  }

  /** The store's own deadlines are too long for a client that waits. @throws {ArchiveError} */
  async #within<T>(work: Promise<T>, maxMs: number): Promise<T> {
    if (await settlesWithin(this.#clock, work, maxMs)) return await work;
    const hint = isBucket(this.#location) ? "Check the endpoint, the network and the credentials" : "Check its mount";
    throw new ArchiveError({ why: `${this.#location} has not answered within ${maxMs / 1000} s`, hint });
  }
}

/** Converts the store's errors for an administrator. */
async function explained<T>(what: string, work: Promise<T>): Promise<T> {
  try {
    return await work;
  } catch (error) {
    if (!(error instanceof ArchiveError)) throw error;
    const { why, hint: todo = 'Run "tailrace archive status"' } = error.words;
    throw new TailraceError("cluster_refused", { what, why, todo });
  }
}

function notReady(what: string, why: string): TailraceError {
  return new TailraceError("not_ready", { what, why, todo: "Try again in a moment" }, { retryAfterMs: 1000 });
}
