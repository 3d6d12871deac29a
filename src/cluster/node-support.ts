/**
 * Asks whether all nodes support a feature. The answer can change in both directions, because nodes may be downgraded,
 * and older ones may join.
 * @module
 */
import { mayBeUp } from "../base/member.ts";
import { sleep } from "../base/sleep.ts";
import type { NodeId } from "../raft/types.ts";
import type { ClusterSupport } from "../server/forward/cluster-view.ts";
import type { NodeFeature } from "../server/peer/health.ts";
import type { AdminContext } from "./admin-context.ts";

/** Minimum time between two rounds of questions. */
const askAgainMs = 3_000;
/** An older verdict is not used. */
const verdictMaxAgeMs = 30_000;
/** How long `refresh` waits for a round. */
const roundMaxWaitMs = 1_000;

/** Returns the answer of each other node, sorted by id: undefined if it doesn't respond. Never rejects. */
export async function askNodes(context: AdminContext, feature: NodeFeature): Promise<Map<NodeId, boolean | undefined>> {
  const ask = async (node: NodeId) => [node, await context.dependencies.askWhetherReads(node, feature)] as const;
  const others = catalogueReaders(context).filter((node) => node !== context.self);
  return new Map(await Promise.all(others.map(ask)));
}

/** Tracks a feature for frequent callers. Each node is asked when it first appears, and again while there are callers. */
export class NodeSupport implements ClusterSupport {
  readonly #context: AdminContext;
  readonly #feature: NodeFeature;
  /** The last answer of each node. It still counts while the node is down. */
  readonly #answers = new Map<NodeId, boolean>();
  readonly #asking = new Set<NodeId>();
  #verdict: boolean | undefined;
  #verdictAtMs = Number.NEGATIVE_INFINITY;
  #round: Promise<void> | undefined;

  constructor(context: AdminContext, feature: NodeFeature) {
    this.#context = context;
    this.#feature = feature;
    context.dependencies.nodes.onChange(() => this.#onMembers());
    this.#onMembers();
  }

  isOnAllNodes(): boolean | undefined {
    const ageMs = this.#ageMs;
    if (ageMs >= askAgainMs) this.#round ??= this.#askAll();
    return ageMs < verdictMaxAgeMs ? this.#verdict : undefined;
  }

  async refresh(): Promise<void> {
    this.isOnAllNodes();
    if (this.#ageMs < verdictMaxAgeMs) return;
    await Promise.race([this.#round, sleep(this.#context.dependencies.clock, roundMaxWaitMs)]);
  }

  get #ageMs(): number {
    return this.#context.dependencies.clock.monotonicMs() - this.#verdictAtMs;
  }

  #onMembers(): void {
    // A node may have joined, or restarted with another version.
    this.#verdictAtMs = Number.NEGATIVE_INFINITY;
    for (const { id, state, isSelf } of this.#context.members()) {
      if (isSelf || state !== "alive" || this.#answers.has(id) || this.#asking.has(id)) continue;
      this.#asking.add(id);
      void this.#ask(id).then(() => this.#asking.delete(id));
    }
  }

  async #askAll(): Promise<void> {
    const context = this.#context;
    const others = catalogueReaders(context).filter((node) => node !== context.self);
    const up = new Set(context.members().flatMap((member) => (mayBeUp(member) ? member.id : [])));
    await Promise.all(others.filter((node) => up.has(node)).map((node) => this.#ask(node)));
    const answers = others.map((node) => this.#answers.get(node));
    if (answers.includes(false)) this.#verdict = false;
    else this.#verdict = answers.includes(undefined) ? undefined : true;
    this.#verdictAtMs = context.dependencies.clock.monotonicMs();
    this.#round = undefined;
  }

  async #ask(node: NodeId): Promise<void> {
    const answer = await this.#context.dependencies.askWhetherReads(node, this.#feature);
    if (answer !== undefined) this.#answers.set(node, answer);
  }
}

/** All nodes that replicate the catalogue, including those that are down and may start again. */
function catalogueReaders(context: AdminContext): readonly NodeId[] {
  const { streams } = context;
  const holders = [...streams.stored()].flatMap(({ nodes }) => nodes);
  const needed = new Set([...context.voters(), ...holders]);
  const removed = new Set(streams.chosenVoters.removed);
  const isGone = (node: NodeId) => removed.has(node) && !needed.has(node) && !context.isUp(node);
  const members = context.members().map(({ id }) => id);
  return [...new Set([...members, ...needed])].filter((node) => !isGone(node)).sort();
}
