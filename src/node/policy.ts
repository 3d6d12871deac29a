/**
 * The stage that enforces the access policy: first the one on the local disk, then the one of the cluster's leader.
 * @module
 */
import { type Routing, startRouting } from "../cluster/start/route.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { firstLevel } from "../wire/features.ts";
import type { Catalogue } from "./cluster.ts";
import { whyNotStandalone } from "./health.ts";
import type { Ports } from "./ports.ts";
import { openPeerPortError } from "./start-checks.ts";
import type { Storage } from "./storage.ts";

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
export async function enforcePolicy(
  ports: Ports,
  { folder }: Storage,
  { streams, replicating }: Catalogue,
): Promise<GuardedStreams> {
  const { policy, security } = ports;
  policy.follow(streams, () => replicating?.others.endBlocked());
  security.policyKnown();
  checkPeerPort(ports, streams);
  const routing = replicating && (await startRouting(replicating, streams));
  // A node that joins a cluster gets the policy from that cluster, so check again.
  checkPeerPort(ports, streams);
  if (routing) watchPeerPort(ports, routing);
  // Without its cluster, a node can't tell whether its policy is the latest.
  if (routing || whyNotStandalone(folder) === undefined)
    void policy.confirm(routing && (() => routing.routed.caughtUp()));
  return { streams, routing };
}

/** A node that was cut off, or has started without a leader, learns of the first policy while it runs. */
function watchPeerPort(ports: Ports, { streams, options }: Routing): void {
  const stop = streams.onChange(() => {
    if (!ports.permissions.hasPolicy || !streams.catalogue.uses(firstLevel)) return;
    stop();
    try {
      checkPeerPort(ports, streams);
    } catch (error) {
      options.fault.raise(error);
    }
  });
}

function checkPeerPort({ permissions, security }: Ports, streams: LocalStreams): void {
  if (!permissions.hasPolicy) return;
  const { exposures = [] } = security.report;
  const what = "enforce the access policy";
  if (exposures.includes("peers_without_certificates")) throw openPeerPortError(what);
  // With a level, the first policy may have been set while this node was down, and so could not object.
  if (exposures.includes("peer_certificates_optional") && streams.catalogue.uses(firstLevel)) {
    throw openPeerPortError(what, "Remove --tls-mode optional");
  }
}
