/**
 * The stage that enforces the access policy: first the one on the local disk, then the one of the cluster's leader.
 * @module
 */
import { type Routing, startRouting } from "../cluster/start/route.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { Catalogue } from "./cluster.ts";
import type { Ports } from "./ports.ts";
import { openPeerPortError } from "./start-checks.ts";

/** Streams that may be served, because the permissions follow their catalogue. */
export interface GuardedStreams {
  readonly streams: LocalStreams;
  /** Undefined for a standalone node. */
  readonly routing: Routing | undefined;
}

/**
 * May resolve before a leader has confirmed the policy: a restarted node serves without a leader. Until the
 * confirmation, `Permissions` rejects what the stored policy can't decide.
 * @throws {StartError} There is a policy, and the peer port would let anyone bypass it.
 */
export async function enforcePolicy(ports: Ports, { streams, replicating }: Catalogue): Promise<GuardedStreams> {
  const { policy, security } = ports;
  policy.follow(streams, () => replicating?.others.endBlocked());
  security.policyKnown();
  checkPeerPort(ports);
  const routing = replicating && (await startRouting(replicating, streams));
  // A node that joins a cluster gets the policy from that cluster, so check again.
  checkPeerPort(ports);
  void policy.confirm(routing && (() => routing.routed.caughtUp()));
  return { streams, routing };
}

function checkPeerPort({ permissions, security }: Ports): void {
  const isOpen = security.report.exposures?.includes("peers_without_certificates");
  if (permissions.hasPolicy && isOpen) throw openPeerPortError("enforce the access policy");
}
