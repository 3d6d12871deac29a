import type { RpcOperation } from "../operation.ts";
import { accessService } from "./access.ts";
import { archiveService } from "./archive.ts";
import { clusterService } from "./cluster.ts";
import { consumerService, leaseService } from "./consumer-service.ts";
import { debugService } from "./debug.ts";
import { forkService } from "./fork-steps.ts";
import { logService } from "./log-service.ts";
import { pushService } from "./push.ts";
import { streamService } from "./streams.ts";

const services = [
  logService,
  streamService,
  consumerService,
  pushService,
  clusterService,
  archiveService,
  debugService,
  accessService,
];

/** The operations that clients can call. docs/reference/rpc.md lists their permissions. */
export const clientOperations: readonly RpcOperation[] = services.flatMap((service) => Object.values(service));

/** The operations that only other nodes can call. */
export const peerOperations: readonly RpcOperation[] = [...Object.values(leaseService), ...Object.values(forkService)];
