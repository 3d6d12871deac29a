/**
 * The changes that an operator makes to a cluster: voters, leaders, recovery, the access policy and tokens. The leader
 * of `_meta` makes each change, and other nodes forward the request to it. The response is sent when the change is
 * complete.
 * @module
 */

import { TailraceError } from "../model/errors.ts";
import type { NodeId } from "../raft/types.ts";
import type { LeaderChanges } from "../routing/cluster-changes.ts";
import type { ClusterChanges, LeadershipMoved, LeadershipRequest, RecoveredStream } from "../routing/cluster-view.ts";
import { Features, featuresOfPolicy, featuresOfToken } from "../routing/first-use.ts";
import { NoResponseError, UnreachableError } from "../routing/peers.ts";
import type { Requester } from "../stream/types.ts";
import type { StoredPolicy, StoredToken } from "../wire/catalogue.ts";
import { AdminContext, type AdminDependencies, notReady } from "./admin-context.ts";
import { ClusterGatePeers, otherReaders } from "./feature-gate.ts";
import { leaderOf } from "./group-status.ts";
import { transfer } from "./leader-changes.ts";
import { checkCanRewind, recoverStreams } from "./stream-recovery.ts";
import { addVoter, removeVoter } from "./voter-changes.ts";

export interface ClusterAdminOptions extends AdminDependencies {
  /**
   * Returns a client for another node. That node either makes the change or responds with `not_leader`. The client's
   * methods throw `UnreachableError` if the request was not sent, and `NoResponseError` if no response arrived.
   */
  readonly at: (node: NodeId) => LeaderChanges;
}

export class ClusterAdmin implements ClusterChanges {
  readonly features: Features;
  readonly #context: AdminContext;
  readonly #at: ClusterAdminOptions["at"];

  constructor(options: ClusterAdminOptions) {
    this.#context = new AdminContext(options);
    this.#at = options.at;
    const nodes = new ClusterGatePeers(this.#context, ({ feature, action, requester }, record) =>
      this.#onNextLeader(
        requester,
        () => this.#context.committed(action, record()),
        (leader, forwarded) => leader.useFeature(feature, forwarded),
      ),
    );
    this.features = new Features({ id: this.#context.self, streams: options.streams, archive: options.archive }, nodes);
  }

  otherReaders(): readonly NodeId[] {
    return otherReaders(this.#context);
  }

  addVoter(node: string, requester: Requester): Promise<readonly string[]> {
    const remote: Remote<readonly string[]> = (leader, forwarded) => leader.addVoter(node, forwarded);
    return this.#onLeader(requester, () => addVoter(this.#context, node), remote);
  }

  removeVoter(node: string, force: boolean, requester: Requester): Promise<readonly string[]> {
    const remote: Remote<readonly string[]> = (leader, forwarded) => leader.removeVoter(node, force, forwarded);
    return this.#onLeader(requester, () => removeVoter(this.#context, node, force), remote);
  }

  transferLeadership(request: LeadershipRequest, requester: Requester): Promise<LeadershipMoved> {
    const remote: Remote<LeadershipMoved> = (leader, forwarded) => leader.transferLeadership(request, forwarded);
    return this.#onLeader(requester, () => transfer(this.#context, request), remote);
  }

  async recoverStreams(
    lostNodes: readonly string[],
    acceptLoss: boolean,
    requester: Requester,
  ): Promise<readonly RecoveredStream[]> {
    const remote: Remote<readonly RecoveredStream[]> = (leader, forwarded) =>
      leader.recoverStreams(lostNodes, acceptLoss, forwarded);
    // The node that the client called checks this, because the leader may be one of the older nodes.
    if (acceptLoss) await checkCanRewind(this.#context);
    return await this.#onLeader(requester, () => recoverStreams(this.#context, lostNodes, acceptLoss), remote);
  }

  async setPolicy(policy: StoredPolicy, requester: Requester): Promise<void> {
    const context = this.#context;
    const set = "Cannot set the access policy";
    const { streams } = context;
    await this.features.use(featuresOfPolicy(policy), set, requester);
    await this.#onLeader(
      requester,
      () => context.committed(set, streams.setPolicy(policy)),
      (leader, forwarded) => leader.setPolicy(policy, forwarded),
    );
    // Wait, so that the next request to this node sees the new policy.
    await context.until(() => (streams.policy?.version ?? 0) >= policy.version);
  }

  async createToken(token: StoredToken, requester: Requester): Promise<void> {
    const context = this.#context;
    const create = "Cannot create an access token";
    const { tokens } = context.streams;
    await this.features.use(featuresOfToken(token), create, requester);
    await this.#onLeader(
      requester,
      () => context.committed(create, tokens.create(token)),
      (leader, forwarded) => leader.createToken(token, forwarded),
    );
  }

  async revokeToken(id: string, requester: Requester): Promise<void> {
    const context = this.#context;
    const { tokens } = context.streams;
    await this.#onLeader(
      requester,
      () => context.committed("Cannot revoke the access token", tokens.revoke(id)),
      (leader, forwarded) => leader.revokeToken(id, forwarded),
    );
    // Wait, so that this node rejects the token from now on.
    await context.until(() => tokens.all?.has(id) !== true);
  }

  /**
   * Like `#onLeader`, but waits for an election, as the append or creation that needs the change would. The change must
   * be safe to repeat.
   */
  async #onNextLeader(requester: Requester, local: () => Promise<void>, remote: Remote<void>): Promise<void> {
    const context = this.#context;
    let failure: unknown;
    const isDone = await context.until(async () => {
      try {
        await this.#onLeader(requester, local, remote);
        return true;
      } catch (error) {
        const voters = context.voters();
        const mayElect = 2 * context.maybeUp().filter((node) => voters.includes(node)).length > voters.length;
        const isNotReady = error instanceof TailraceError && error.reason === "not_ready";
        if (!isNotReady || !mayElect || requester.routing === "forwarded") throw error;
        failure = error;
        return false;
      }
    });
    if (!isDone) throw failure;
  }

  /**
   * Runs a change on the leader of `_meta`, locally or remotely. A node that answers `not_leader` has changed nothing,
   * so the next voter is tried.
   */
  async #onLeader<T>(requester: Requester, local: () => Promise<T>, remote: Remote<T>): Promise<T> {
    const context = this.#context;
    const leader = leaderOf(context.meta(what));
    const { self } = context;
    requester.authorize?.();
    if (leader === self) return await local();
    if (requester.routing === "forwarded") throw notLeader(leader);
    const voters = context.voters().filter((node) => context.isUp(node));
    const candidates = [...new Set([...(leader === undefined ? [] : [leader]), ...voters])];
    for (const node of candidates.filter((candidate) => candidate !== self)) {
      requester.authorize?.();
      try {
        const { address, identity, trace, remainingMs } = requester;
        return await remote(this.#at(node), { address, identity, trace, remainingMs, routing: "forwarded" });
      } catch (error) {
        if (error instanceof NoResponseError) {
          const hint = "Check with tailrace cluster status whether the change was made, then try again";
          throw notReady(what, `node "${node}" did not answer (${error.message})`, hint);
        }
        const isNotLeader = error instanceof TailraceError && error.reason === "not_leader";
        if (!isNotLeader && !(error instanceof UnreachableError)) throw error;
      }
    }
    throw noLeader(voters.length, context.voters().length);
  }
}

/** Forwards a client's change to another node. */
type Remote<T> = (leader: LeaderChanges, forwarded: Requester) => Promise<T>;

const what = "Cannot change the cluster";

function notLeader(leader: NodeId | undefined): TailraceError {
  const why = `this node is not the leader (${leader === undefined ? "no leader is known" : `the leader is ${leader}`})`;
  return new TailraceError("not_leader", { what, why, todo: "Ask another node" });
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
