/**
 * Chooses the node for a call.
 * @module
 */

/** A node that can be reached. */
export interface ReachableNode {
  readonly url: string;
  readonly region: string | undefined;
  /** Round-trip time of the request that verified the node's identity. */
  readonly latencyMs: number;
  /** The number of calls that this client has open on the node. */
  readonly openCalls: number;
}

export interface PickedCall {
  readonly kind: "append" | "read";
  readonly stream: string;
  /** The leader of the stream, if it is known and can be reached. */
  readonly leader: ReachableNode | undefined;
  /** For a read: a near node that probably has a copy of the stream, if one is known. */
  readonly copy?: ReachableNode | undefined;
}

/**
 * Returns one of the nodes. If it returns undefined, the client uses a configured address, except that an append may
 * first look for the leader. The reads of a stream stay on the chosen node until that node fails or names a better one,
 * or another node becomes reachable.
 */
export type Picker = (call: PickedCall, nodes: readonly ReachableNode[]) => ReachableNode | undefined;

/** A node counts as one of the fastest if its latency is at most twice the lowest latency, plus this margin. */
const latencySlackMs = 5;

/**
 * Sends appends to the leader and reads to the client's region. There it prefers a known copy, then followers, and
 * among those the fastest. From two random candidates, it picks the one with fewer open calls.
 * @param region The client's region. Default: the region of the fastest node.
 */
export function nearest(region?: string): Picker {
  return ({ kind, leader, copy }, nodes) => {
    if (kind === "append") return leader;
    if (copy) return copy;
    const here = region ?? fastest(nodes)[0]?.region;
    const local = preferred(nodes, (node) => node.region === here);
    const near = fastest(preferred(local, (node) => node !== leader));
    const first = Math.floor(Math.random() * near.length);
    const second = (first + 1 + Math.floor(Math.random() * (near.length - 1))) % near.length;
    const [one, other] = [near[first], near[second]];
    return one && other && other.openCalls < one.openCalls ? other : one;
  };
}

/**
 * Rendezvous hashing: clients with the same nodes choose the same one for a key, in whatever order they have them. If a
 * node is missing, only its own keys move.
 */
export function nodeForKey<Node extends { readonly url: string }>(
  key: string,
  nodes: readonly Node[],
): Node | undefined {
  const scores = nodes.map(({ url }) => {
    let hash = 0;
    for (const character of url + key) {
      hash = Math.imul(hash ^ character.charCodeAt(0), 0x9e3779b1);
      hash ^= hash >>> 15;
    }
    return hash;
  });
  return nodes[scores.indexOf(Math.max(...scores))];
}

/** The nodes that match, or all nodes if none does. */
function preferred(
  nodes: readonly ReachableNode[],
  matches: (node: ReachableNode) => boolean,
): readonly ReachableNode[] {
  const found = nodes.filter(matches);
  return found.length > 0 ? found : nodes;
}

/** The nodes that answer about as fast as the fastest, sorted by latency. */
function fastest(nodes: readonly ReachableNode[]): readonly ReachableNode[] {
  const sorted = [...nodes].sort((a, b) => a.latencyMs - b.latencyMs);
  const maxMs = 2 * (sorted[0]?.latencyMs ?? 0) + latencySlackMs;
  return sorted.filter(({ latencyMs }) => latencyMs <= maxMs);
}
