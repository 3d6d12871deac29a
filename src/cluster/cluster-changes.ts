/**
 * Changes that an operator makes to a cluster: its voters (`voter-changes.ts`) and leaders (`leader-changes.ts`). The leader of
 * `_meta` makes the change, and other nodes forward the request to it. The answer comes when the change is done.
 * @module
 */
import { TailraceError } from "../base/errors.ts";
import type { NodeId } from "../raft/types.ts";
import type {
  ClusterChanges,
  LeadershipMoved,
  LeadershipRequest,
  RecoveredStream,
} from "../server/api/cluster-view.ts";
import { LostError, UnreachableError } from "../server/forward/peers.ts";
import type { Client } from "../stream/types.ts";
import type { StoredPolicy, StoredToken } from "../wire/catalogue.ts";
import { checkReaders } from "./catalogue-readers.ts";
import { ChangeGround, type GroundParts, notYet } from "./change-ground.ts";
import { leaderOf } from "./group-facts.ts";
import { transfer } from "./leader-changes.ts";
import { checkPeerPorts } from "./open-peer-ports.ts";
import { recoverStreams } from "./stream-recovery.ts";
import { addVoter, removeVoter } from "./voter-changes.ts";

/** Dependencies. */
export interface NodeChangesOptions extends GroundParts {
  /**
   * Another node, that does what it is asked itself, or says that it does not lead: `not_leader`. Each throws
   * `UnreachableError` where there is no way to it, and `LostError` where no answer came.
   */
  readonly at: (node: NodeId) => ClusterChanges;
}

export class NodeChanges implements ClusterChanges {
  readonly #ground: ChangeGround;
  readonly #at: NodeChangesOptions["at"];

  constructor(options: NodeChangesOptions) {
    this.#ground = new ChangeGround(options);
    this.#at = options.at;
  }

  addVoter(node: string, client: Client): Promise<readonly string[]> {
    const there: There<readonly string[]> = (leader, forwarded) => leader.addVoter(node, forwarded);
    return this.#byLeader(client, () => addVoter(this.#ground, node), there);
  }

  removeVoter(node: string, force: boolean, client: Client): Promise<readonly string[]> {
    const there: There<readonly string[]> = (leader, forwarded) => leader.removeVoter(node, force, forwarded);
    return this.#byLeader(client, () => removeVoter(this.#ground, node, force), there);
  }

  transferLeadership(request: LeadershipRequest, client: Client): Promise<LeadershipMoved> {
    const there: There<LeadershipMoved> = (leader, forwarded) => leader.transferLeadership(request, forwarded);
    return this.#byLeader(client, () => transfer(this.#ground, request), there);
  }

  recoverStreams(
    lostNodes: readonly string[],
    acceptLoss: boolean,
    client: Client,
  ): Promise<readonly RecoveredStream[]> {
    const there: There<readonly RecoveredStream[]> = (leader, forwarded) =>
      leader.recoverStreams(lostNodes, acceptLoss, forwarded);
    return this.#byLeader(client, () => recoverStreams(this.#ground, lostNodes, acceptLoss), there);
  }

  async setPolicy(policy: StoredPolicy, client: Client): Promise<void> {
    const ground = this.#ground;
    const set = "Cannot set the access policy";
    const { streams } = ground;
    // Later ones are always possible: a stolen certificate must be blocked at once.
    if (streams.policy === undefined) {
      // The node that was asked checks it, too: a leader of an older version can't.
      await checkReaders(ground, set, "policy");
      await checkPeerPorts(ground, set);
    }
    await this.#byLeader(
      client,
      () => ground.written(set, streams.setPolicy(policy)),
      (leader, forwarded) => leader.setPolicy(policy, forwarded),
    );
    // Then the next request to this node finds it.
    await ground.until(() => (streams.policy?.version ?? 0) >= policy.version);
  }

  async createToken(token: StoredToken, client: Client): Promise<void> {
    const ground = this.#ground;
    const create = "Cannot create an access token";
    const { tokens } = ground.streams;
    if (tokens.all === undefined) await checkReaders(ground, create, "tokens");
    await this.#byLeader(
      client,
      () => ground.written(create, tokens.create(token)),
      (leader, forwarded) => leader.createToken(token, forwarded),
    );
  }

  async revokeToken(id: string, client: Client): Promise<void> {
    const ground = this.#ground;
    const { tokens } = ground.streams;
    await this.#byLeader(
      client,
      () => ground.written("Cannot revoke the access token", tokens.revoke(id)),
      (leader, forwarded) => leader.revokeToken(id, forwarded),
    );
    // Then this node rejects it at once.
    await ground.until(() => tokens.all?.has(id) !== true);
  }

  /**
   * Has the leader of `_meta` do it, here or there. A node that turns out not to lead has done nothing, so the next one is asked.
   */
  async #byLeader<T>(client: Client, here: () => Promise<T>, there: There<T>): Promise<T> {
    const ground = this.#ground;
    const leader = leaderOf(ground.meta(what));
    const { self } = ground;
    if (leader === self) return await here();
    if (client.routing === "forwarded") throw notLeader(leader);
    const voters = ground.voters().filter((node) => ground.isUp(node));
    const candidates = [...new Set([...(leader === undefined ? [] : [leader]), ...voters])];
    for (const node of candidates.filter((candidate) => candidate !== self)) {
      try {
        const { address, identity, trace, remainingMs } = client;
        return await there(this.#at(node), { address, identity, trace, remainingMs, routing: "forwarded" });
      } catch (error) {
        if (error instanceof LostError) {
          const todo = "Check with tailrace cluster status whether the change was made, then try again";
          throw notYet(what, `node "${node}" did not answer (${error.message})`, todo);
        }
        const isNotLeader = error instanceof TailraceError && error.reason === "not_leader";
        if (!isNotLeader && !(error instanceof UnreachableError)) throw error;
      }
    }
    const all = ground.voters();
    if (2 * voters.length <= all.length) {
      const why = `it has no leader, and only ${voters.length} of its ${all.length} voters ${voters.length === 1 ? "is" : "are"} up`;
      throw notYet(
        what,
        why,
        "Run tailrace cluster status: it names the missing voters, and what to do if they are lost",
      );
    }
    throw notYet(
      what,
      "no leader of the cluster was found",
      "Try again in some seconds, or see tailrace cluster status",
    );
  }
}

/** Has another node make a change for a client. */
type There<T> = (leader: ClusterChanges, forwarded: Client) => Promise<T>;

const what = "Cannot change the cluster";

function notLeader(leader: NodeId | undefined): TailraceError {
  const who = leader === undefined ? "and does not know the leader" : `the leader is ${leader}`;
  const todo = "Ask another node";
  return new TailraceError("not_leader", { what, why: `this node does not lead the cluster, ${who}`, todo });
}
