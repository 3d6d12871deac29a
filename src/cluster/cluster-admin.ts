/**
 * The changes that clients make to a cluster: of its catalogue, voters and leaders, and recovery. The leader of `_meta`
 * makes each change, and other nodes forward the request to it. The response is sent when the change is complete.
 * @module
 */

import { type MetaChange, requestOf } from "../catalogue/change.ts";
import type { TailraceError } from "../model/errors.ts";
import { isMajority } from "../raft/group.ts";
import type { NodeId } from "../raft/types.ts";
import type { LeaderChanges, RepairedCopies, ResumeProgress } from "../routing/cluster-changes.ts";
import type {
  ClusterChanges,
  LeadershipMoved,
  LeadershipRequest,
  RecoveryReport,
  RecoveryRequest,
} from "../routing/cluster-view.ts";
import { Features, type FirstUse } from "../routing/first-use.ts";
import type { LeaderRoute } from "../routing/leader-route.ts";
import { NoResponseError, type PeerCallOptions } from "../routing/peers.ts";
import { hasReason } from "../routing/rejections.ts";
import type { Requester } from "../stream/types.ts";
import { ClusterGatePeers, checkCanBranch, otherReaders } from "./changes/feature-gate.ts";
import { transfer } from "./changes/leader-changes.ts";
import { addVoter, removeVoter } from "./changes/voter-changes.ts";
import { AdminContext, type AdminDependencies, notReady } from "./common/admin-context.ts";
import { leaderOf } from "./common/group-status.ts";
import { resumeRepaired } from "./recovery/resumption.ts";
import { recoverStreams } from "./recovery/stream-recovery.ts";

export interface ClusterAdminOptions extends AdminDependencies {
  /** The route to the leader of `_meta`. */
  readonly route: (requester: Requester) => LeaderRoute;
  /** Returns a client for another node. That node either makes the change or responds with `not_leader`. */
  readonly at: (node: NodeId, callOptions: PeerCallOptions) => LeaderChanges;
}

/** A change as this node makes it if it leads, and as it asks another leader for it. */
interface AdminWork<T> {
  readonly here: () => Promise<T>;
  readonly there: (leader: LeaderChanges) => Promise<T>;
  readonly maxMs?: number;
  /** Whether its time grows with the number of streams. */
  readonly visitsAll?: boolean;
}

const what = "Cannot change the cluster";
/** The leader responds when the change is complete, which may take seconds. */
const changeMaxMs = 15_000;
/** A recovery gets more time, because it makes several changes. */
const recoveryMaxMs = 60_000;
/** Among very many streams, a change that visits all may take this long for each. A recovery asks all nodes about them, several times. */
const maxMsPerStream = 1;

export class ClusterAdmin implements ClusterChanges {
  readonly features: Features;
  readonly #context: AdminContext;
  readonly #options: ClusterAdminOptions;
  #isRecovering = false;

  constructor(options: ClusterAdminOptions) {
    this.#context = new AdminContext(options);
    this.#options = options;
    const nodes = new ClusterGatePeers(this.#context, (use, record) => this.#recordFirstUse(use, record));
    this.features = new Features({ id: this.#context.self, streams: options.streams, archive: options.archive }, nodes);
  }

  otherReaders(): readonly NodeId[] {
    return otherReaders(this.#context);
  }

  async propose(change: MetaChange, requester: Requester): Promise<void> {
    const { streams, route, at } = this.#options;
    const { action, delivery, isVisible } = requestOf(change);
    const label = { what: action(change), stream: "", isLookup: true };
    await this.features.useFor(change, requester);
    if (delivery === "administration") {
      await this.#administer<unknown>(requester, {
        here: () => this.#context.committed(label.what, streams.meta.append(change)),
        there: (leader) => leader.propose(change),
      });
    } else {
      const toLeader = route(requester);
      toLeader.checkAcceptsChanges(label);
      await toLeader.lead<unknown>({
        label,
        here: () => streams.meta.append(change),
        there: (node, callOptions) => at(node, callOptions).propose(change),
        repeats: delivery === "idempotent",
      });
    }
    if (isVisible) await this.#context.until(() => isVisible(change, streams.catalogue.facts));
  }

  addVoter(node: string, requester: Requester): Promise<readonly string[]> {
    return this.#administer(requester, {
      here: () => addVoter(this.#context, node),
      there: (leader) => leader.addVoter(node),
    });
  }

  removeVoter(node: string, force: boolean, requester: Requester): Promise<readonly string[]> {
    return this.#administer(requester, {
      here: () => removeVoter(this.#context, node, force),
      there: (leader) => leader.removeVoter(node, force),
    });
  }

  transferLeadership(request: LeadershipRequest, requester: Requester): Promise<LeadershipMoved> {
    return this.#administer(requester, {
      here: () => transfer(this.#context, request),
      there: (leader) => leader.transferLeadership(request),
      visitsAll: true,
    });
  }

  async recoverStreams(request: RecoveryRequest, requester: Requester): Promise<RecoveryReport> {
    // The node that the client called checks this, because the leader may be one of the older nodes.
    if (request.accepted) await checkCanBranch(this.#context);
    return await this.#administer(requester, {
      here: () => (request.accepted ? this.#recoverAlone(request) : recoverStreams(this.#context, request)),
      there: (leader) => leader.recoverStreams(request),
      visitsAll: true,
      maxMs: recoveryMaxMs,
    });
  }

  /** A second recovery could admit a folder that the first takes for excluded. */
  async #recoverAlone(request: RecoveryRequest): Promise<RecoveryReport> {
    // The recovery of a command that was killed may still be running.
    if (this.#isRecovering) await this.#context.until(() => !this.#isRecovering);
    if (this.#isRecovering)
      throw notReady(what, "another recovery is running", "Run the command again in a few seconds");
    this.#isRecovering = true;
    try {
      return await recoverStreams(this.#context, request);
    } finally {
      this.#isRecovering = false;
    }
  }

  async resumeRepaired(copies: RepairedCopies, requester: Requester): Promise<ResumeProgress> {
    await checkCanBranch(this.#context);
    return await this.#administer(requester, {
      here: () => resumeRepaired(this.#context, copies),
      there: (leader) => leader.resumeRepaired(copies),
      maxMs: recoveryMaxMs,
    });
  }

  /** Retries while an election is possible, as the append or creation that needs the feature would. */
  async #recordFirstUse({ feature, action, requester }: FirstUse, record: () => Promise<void>): Promise<void> {
    const context = this.#context;
    let failure: unknown;
    const isDone = await context.until(async () => {
      try {
        await this.#administer<unknown>(requester, {
          here: () => context.committed(action, record()),
          there: (leader) => leader.propose({ kind: "featureUsed", feature }),
        });
        return true;
      } catch (error) {
        const mayElect = isMajority(context.voters(), (voter) => context.maybeUp().includes(voter));
        if (!hasReason(error, "not_ready") || !mayElect || requester.routing === "forwarded") throw error;
        failure = error;
        return false;
      }
    });
    if (!isDone) throw failure;
  }

  /** Runs the work at the leader, or tells the operator at once why there is none. */
  async #administer<T>(requester: Requester, work: AdminWork<T>): Promise<T> {
    const { streams, route, at } = this.#options;
    const { here } = work;
    const maxMs = Math.max(work.maxMs ?? changeMaxMs, work.visitsAll ? maxMsPerStream * streams.catalogue.size : 0);
    const there = (node: NodeId, callOptions: PeerCallOptions) =>
      work.there(at(node, callOptions)).catch((error: unknown) => {
        if (!(error instanceof NoResponseError)) throw error;
        const hint = "Check with tailrace cluster status whether the change was made, then try again";
        throw notReady(what, `node "${node}" did not answer (${error.message})`, hint);
      });
    const voters = this.#context.voters();
    const up = voters.filter((node) => this.#context.isUp(node));
    const leader = leaderOf(this.#context.meta(what));
    const led = await route(requester).leadNow({ label: { what, stream: "" }, here, there, maxMs }, leader, up);
    if (led === undefined) throw noLeader(up.length, voters.length);
    return led.result;
  }
}

function noLeader(upCount: number, voterCount: number): TailraceError {
  if (2 * upCount > voterCount) {
    const hint = "Try again in a few seconds, or see tailrace cluster status";
    return notReady(what, "no leader of the cluster was found", hint);
  }
  const why = `it has no leader, and only ${upCount} of its ${voterCount} voters ${upCount === 1 ? "is" : "are"} up`;
  const hint = "Run tailrace cluster status: it names the missing voters, and what to do if they are lost";
  return notReady(what, why, hint);
}
