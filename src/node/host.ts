/**
 * The machine of a node: `Host`, and the parts that only the layers above it can provide.
 * @module
 */
import type { Registry } from "prom-client";
import type { OpenStore } from "../archive/store.ts";
import { type Host, systemHost } from "../host/host.ts";
import { registerDefaultMetrics } from "../server/service/metrics/process-metrics.ts";

export interface NodeHost extends Host {
  /** Makes no request. @throws {ArchiveError} */
  openStore(location: string): Promise<OpenStore>;
  /** Adds the metrics of the process. */
  registerMetrics(registry: Registry): void;
}

export const systemNodeHost: NodeHost = {
  ...systemHost,
  openStore: async (location) => (await import("../archive/open-store.ts")).openStore(location, { usedBy: "node" }),
  registerMetrics: registerDefaultMetrics,
};
