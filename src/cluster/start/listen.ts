/**
 * The first stage of the cluster: the peer port, and the means to connect to other nodes.
 * @module
 */

import { Http2Client } from "../../http/http2-client.ts";
import { advertisedAddress } from "../../membership/advertised-address.ts";
import { ThrottledLog } from "../../membership/throttled-log.ts";
import { roundTripMaxMs } from "../../model/round-trip.ts";
import { CertificateWatch } from "../../peer/certificate-watch.ts";
import { checkPeerServer, type ExpectedServer } from "../../peer/peer-certificate.ts";
import { createPeerPort, type PeerPort, type PeerPortOptions } from "../../peer/peer-port.ts";
import { Transports } from "../../peer/transports.ts";
import { reportEnds } from "../../replica/log-ends.ts";
import { wakeCopies } from "../recovery/local-copies.ts";
import { CurrentStage } from "./current-stage.ts";
import type { ClusterNodeOptions } from "./options.ts";

export interface Listening {
  readonly options: ClusterNodeOptions;
  readonly current: CurrentStage;
  readonly port: PeerPort;
  /** It differs from the port of `peerAddress` if the node is behind NAT. */
  readonly portNumber: number;
  /** `HOST:PORT` at which other nodes reach this node. */
  readonly peerAddress: string;
  /**
   * @param url `http://HOST:PORT` of a peer port.
   * @param expected The node that should answer, if known.
   */
  readonly connect: (url: string, expected: Omit<ExpectedServer, "isBlocked">) => Http2Client;
  readonly transports: Transports;
  /** Undefined without TLS. */
  readonly certificates: CertificateWatch | undefined;
  readonly throttledLog: ThrottledLog;
}

const pingIntervalMs = 2_000;

/** Opens the peer port. It rejects a request as "not ready" until the stage that serves it. @throws {ListenError} */
export async function listenForPeers(options: ClusterNodeOptions): Promise<Listening> {
  const { logger, tls, isBlocked, disposal } = options;
  const { clock, network } = options.host;
  const { peerListen, advertisePeer } = options.cluster;
  const current = new CurrentStage();
  const certificates = tls && new CertificateWatch({ files: tls.files, isBlocked, clock });
  const throttledLog = new ThrottledLog(logger, clock);
  const port = createPeerPort({
    ...servicesOf(current, options),
    throttledLog,
    clock,
    sockets: network,
    logger,
    tls: tls && { ...tls, connections: certificates?.connections },
    isBlocked,
    latestCallers: options.latestCallers,
    serveForwarded: options.serveForwarded,
    denied: options.denied,
  });
  const address = await port.listen(peerListen);
  disposal.defer("peers", (limits) => port.close(limits.leaveMaxMs()));
  certificates?.start();
  disposal.defer("peers", () => certificates?.stop());

  const connect = connector(options, certificates);
  // If TLS is required, remember which node the certificate at each address belongs to. If TLS is optional, don't:
  // the next server at the same address may have no certificate.
  const transports = new Transports((url, reached) => connect(url, tls?.isRequired ? { reached } : {}), clock);
  disposal.defer("peers", () => transports.close());

  const peerAddress = advertisePeer ?? advertisedAddress(peerListen.host, address.port, network.addresses());
  logger.info({ peerAddress }, `Other nodes reach this node at ${peerAddress}`);
  return {
    options,
    current,
    port,
    portNumber: address.port,
    peerAddress,
    connect,
    transports,
    certificates,
    throttledLog,
  };
}

function servicesOf(
  current: CurrentStage,
  { host: { clock }, health, loopDelay, turns, capacity }: ClusterNodeOptions,
): Pick<
  PeerPortOptions,
  "health" | "members" | "sessions" | "copies" | "raiseEpochs" | "systemStreams" | "proposals" | "ends" | "logEnds"
> {
  return {
    health: () =>
      current.identified && {
        node: current.identified.node,
        health: health(),
        nowMicros: clock.nowMicros(),
        loopDelayMs: loopDelay.standingMs,
        activeClients: turns.clients.local(clock.monotonicMs()),
        placedEnd: current.serving?.reconciler.placedEnd,
        room: capacity.room(),
      },
    members: () => current.joining?.membership,
    sessions: () => current.replicating?.network.sessions,
    async copies(clusterId, nodes, page) {
      if (current.replicating?.clusterId !== clusterId) return undefined;
      await wakeCopies(current.replicating.driver, page.wakeGroups);
      return current.copies(nodes, page);
    },
    raiseEpochs: (clusterId, change) =>
      current.replicating?.clusterId === clusterId ? current.raiseEpochs(change) : undefined,
    systemStreams: (clusterId) => (current.routing?.clusterId === clusterId ? current.routing.streams : undefined),
    ends: (clusterId) => (current.routing?.clusterId === clusterId ? current.routing : undefined),
    logEnds(clusterId, request) {
      const { routing } = current;
      // Only the catalogue opens logs. If some were left out, a node that is behind in them would seem to be current.
      const hasOpenedAll = routing?.clusterId === clusterId && routing.logs.isCatalogueCurrent;
      return hasOpenedAll ? reportEnds(routing.driver, request) : undefined;
    },
    proposals: (clusterId) => (current.serving?.clusterId === clusterId ? current.serving.proposals : undefined),
  };
}

function connector(
  { host: { clock, network }, tls, isBlocked }: ClusterNodeOptions,
  certificates: CertificateWatch | undefined,
): Listening["connect"] {
  const connectionOptions = {
    clock,
    sockets: network,
    lookup: network.lookup,
    connectMaxMs: roundTripMaxMs,
    pingIntervalMs,
  };
  if (tls === undefined) return (url) => new Http2Client(url, connectionOptions);
  return (url, expected) =>
    new Http2Client(url.replace(/^http:/, "https:"), {
      ...connectionOptions,
      tls: {
        ...tls,
        checkServer: (host, certificate) => checkPeerServer(host, certificate, { isBlocked, ...expected }),
        connections: certificates?.connections,
      },
    });
}
