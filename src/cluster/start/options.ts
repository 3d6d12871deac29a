/**
 * The dependencies of the cluster side of a node. That side starts in five stages, each in a file of this
 * folder: `listen`, `join`, `replicate`, `route`, `view`. A node without seeds forms a cluster of one.
 * @module
 */

import type { Logger } from "pino";
import type { Registry } from "prom-client";
import type { Caller } from "../../access/caller.ts";
import type { Fault } from "../../base/fault.ts";
import type { Host } from "../../host/host.ts";
import type { LoopDelay } from "../../host/loop-delay.ts";
import type { TlsFiles } from "../../host/tls-files.ts";
import type { Exchange } from "../../http/exchange.ts";
import type { Turns } from "../../http/turns.ts";
import type { ClusterOptions } from "../../model/cluster-options.ts";
import type { Limits } from "../../model/limits.ts";
import type { Thresholds } from "../../model/thresholds.ts";
import type { ReplicationTraces } from "../../model/trace.ts";
import type { PeerPortOptions } from "../../peer/peer-port.ts";
import type { ArchiveView } from "../../routing/archive-view.ts";
import type { ServerHealth } from "../../routing/cluster-view.ts";
import type { Admission } from "../../stream/admission.ts";
import type { AgreedClock } from "../../stream/agreed-clock.ts";
import type { StreamCapacity } from "../../stream/capacity.ts";

export interface ClusterNodeOptions {
  readonly host: Host;
  readonly cluster: ClusterOptions;
  /** Absolute path of the data folder. */
  readonly dataFolder: string;
  readonly version: string;
  /** Where the API port listens. */
  readonly api: { readonly scheme: "http" | "https"; readonly host: string; readonly port: number };
  /** Certificates for the peer port. Without them, nodes connect without TLS. */
  readonly tls?: { readonly files: TlsFiles; readonly isRequired: boolean } | undefined;
  /** Whether the access policy blocks a certificate, by its serial number. */
  readonly isBlocked: (serialNumber: string) => boolean;
  /** For each subject (a client's name), returns the identities from the newest tokens that this node has seen. */
  readonly latestCallers: (subjects: readonly string[]) => readonly Caller[];
  readonly logger: Logger;
  /** Undefined if tracing is off. */
  readonly traces?: ReplicationTraces | undefined;
  /** Where the metrics of the cluster are registered. */
  readonly registry: Registry;
  /** Serves a client's request that another node has forwarded. */
  readonly serveForwarded: (exchange: Exchange) => void;
  /** Audits a request to the peer port that was denied because of its sender. */
  readonly denied: PeerPortOptions["denied"];
  readonly limits: Limits;
  readonly thresholds: Pick<Thresholds, "residentMax">;
  /** Learns the voters' clocks from the cluster. */
  readonly time: AgreedClock;
  readonly loopDelay: LoopDelay;
  readonly turns: Turns;
  readonly admission: Admission;
  readonly capacity: StreamCapacity;
  readonly createOnAppend: boolean;
  /** Undefined if this node has no archive. */
  readonly archive?: ArchiveView | undefined;
  /** This node's current health. */
  readonly health: () => ServerHealth;
  /** Whether the stop was announced. Unlike `health`, it visits no logs. */
  readonly isStopping: () => boolean;
  /**
   * Reports what the node is waiting for during startup.
   * @param isOnCopy True if the node stays out of the cluster because its data folder is a copy of another node's.
   */
  readonly progress: (text: string, isOnCopy?: boolean) => void;
  readonly fault: Fault;
  readonly disposal: ClusterDisposal;
}

/** The part of the node's disposal stack that the cluster uses. The steps run in this order. */
export interface ClusterDisposal {
  defer(
    step: "streams" | "membership" | "peers",
    dispose: (limits: { readonly leaveMaxMs: () => number }) => Promise<void> | void,
  ): void;
}
