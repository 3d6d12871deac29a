/**
 * The audit log of a node. It takes entries from the first call on, and queues them until there are streams.
 * @module
 */
import type { ClusterStreams } from "../routing/cluster-streams.ts";
import { AuditLog } from "../server/service/audit/audit-log.ts";
import { type AuditAppend, AuditStream } from "../server/service/audit/audit-stream.ts";
import { registerAuditMetric } from "../server/service/metrics/process-metrics.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { NodeContext } from "./context.ts";

export interface NodeAudit {
  readonly log: AuditLog;
  /** Starts storing entries, including those that are queued. */
  begin(append: AuditAppend): void;
}

export function openAudit({ host, logger, registry, status, disposal }: NodeContext): NodeAudit {
  let begin: NodeAudit["begin"] = () => {};
  const started = new Promise<AuditAppend>((resolve) => {
    begin = resolve;
  });
  const stream = new AuditStream({
    clock: host.clock,
    logger,
    producerId: () => host.random.bytes(16),
    append: async (payload, producer) => await (await started)(payload, producer),
  });
  registerAuditMetric(registry, () => stream.dropped);
  const log = new AuditLog({
    clock: host.clock,
    logger,
    node: () => status.nodeId,
    store: (entry) => stream.add(entry),
  });
  disposal.defer("auditLog", async (limits) => {
    log.close();
    await stream.close(limits.auditMaxMs());
  });
  return { log, begin };
}

/** @param routed Undefined for a standalone node. */
export function auditAppend(streams: LocalStreams, routed: ClusterStreams | undefined): AuditAppend {
  if (routed) return (payload, producer) => routed.appendToAudit(payload, producer);
  return async (payload, producer) => {
    const stream = await streams.audit();
    await stream.append(payload, { producer, bySystem: true });
  };
}
