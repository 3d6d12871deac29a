import type { Semaphore } from "../../base/semaphore.ts";
import type { ConsumerLog } from "../../consumer/consumer-log.ts";
import type { Cursors } from "../../consumer/cursors.ts";
import type { ConsumerGroups } from "../../consumer/groups.ts";
import type { Receivers } from "../../consumer/receivers.ts";
import type { RequestShares } from "../../consumer/request-shares.ts";
import type { Clock } from "../../host/clock.ts";
import type { Random } from "../../host/random.ts";
import type { Turns } from "../../http/turns.ts";
import { TailraceError } from "../../model/errors.ts";
import type { Limits } from "../../model/limits.ts";
import type { StreamSettings } from "../../model/stream-settings.ts";
import type { Push } from "../../push/push.ts";
import type { ClusterView } from "../../routing/cluster-view.ts";
import type { IdleLogs } from "../../routing/idle-logs.ts";
import type { ServedStream } from "../../routing/served-stream.ts";
import type { Streams } from "../../stream/types.ts";
import type { CallAudit } from "./audit/audited-calls.ts";
import type { Callers } from "./auth/callers.ts";
import type { ClientLimits } from "./auth/client-limits.ts";
import type { OpenCalls } from "./auth/open-calls.ts";
import type { Permissions } from "./auth/permissions.ts";
import type { DebugContext } from "./debug-context.ts";
import type { Drain } from "./drain.ts";
import type { Feeds } from "./feeds.ts";
import type { History } from "./history.ts";
import type { ApiMetrics } from "./metrics/api-metrics.ts";
import type { AppendTimes } from "./metrics/append-times.ts";
import type { ResponseMemory } from "./response-memory.ts";

/** The state of a node between startup and shutdown. */
export type NodeState =
  | { readonly kind: "recovering"; readonly progress: string }
  | {
      readonly kind: "serving";
      readonly streams: Streams<ServedStream>;
      readonly cluster: ClusterView;
      readonly idleLogs?: IdleLogs;
      /** Why `/readyz` reports that the node isn't ready, although it serves requests. Undefined if it is ready. */
      readonly notReadyFor?: (options?: { excludesStopping?: boolean }) => string | undefined;
      /** Why the node rejects some requests although it is ready. Undefined if it is healthy. */
      readonly degradedFor?: () => string | undefined;
    }
  | { readonly kind: "failed"; readonly why: string };

export interface Consumers {
  readonly log: ConsumerLog;
  /** Used while this node leads `_consumers`. */
  readonly cursors: Cursors;
  /** Used while this node leads `_consumers`. */
  readonly groups: ConsumerGroups;
  /** The workers of consumer groups that are waiting for records. */
  readonly receivers: Receivers;
  readonly requestShares: RequestShares;
  readonly push: Push;
}

/** Shared by all operations. */
export interface ApiContext extends Consumers {
  readonly state: () => NodeState;
  readonly limits: Limits;
  /** `limits.streamsMax`, or less for lack of memory or inodes. */
  readonly streamsMax: () => number;
  /** Settings of streams that are created by their first append. Undefined if appends don't create streams. */
  readonly newStreamSettings: StreamSettings | undefined;
  readonly clock: Clock;
  readonly random: Random;
  /** The time by which streams expire. In a cluster, it may differ from `clock`. */
  readonly agreedMicros: () => number;
  readonly metrics: ApiMetrics;
  readonly appendTimes: AppendTimes;
  readonly previewReads: Semaphore;
  readonly debug: DebugContext | undefined;
  readonly drain: Drain;
  /** URL of another node that clients can use when this one stops. Empty if none is known. */
  readonly elsewhere: () => string;
  readonly audit: CallAudit;
  readonly callers: Callers;
  readonly clients: ClientLimits;
  readonly permissions: Permissions;
  readonly openCalls: OpenCalls;
  readonly feeds: Feeds;
  readonly history: History;
  readonly responseMemory: ResponseMemory;
  /** Called with the size of large buffers that will soon be garbage. */
  readonly allocated: ((bytes: number) => void) | undefined;
  readonly turns: Turns;
}

/** How long a client should wait before it retries, while the node is starting or stopping. */
const retryAfterMs = 1000;

/** @throws {TailraceError} `not_ready`: the node is not serving. */
export function openStreams(api: ApiContext): Streams<ServedStream> {
  return serving(api).streams;
}

/** @throws {TailraceError} `not_ready`: the node is not serving. */
export function openCluster(api: ApiContext): ClusterView {
  return serving(api).cluster;
}

function serving({ state, drain }: ApiContext): Extract<NodeState, { kind: "serving" }> {
  if (drain.isClosed) throw stopping();
  return servingState(state());
}

/** @throws {TailraceError} `not_ready` */
export function servingState(now: NodeState): Extract<NodeState, { kind: "serving" }> {
  switch (now.kind) {
    case "serving":
      return now;
    case "recovering":
      throw notReady(
        `the node is starting (${now.progress})`,
        "Try again when /readyz returns 200, or call another node",
      );
    case "failed":
      throw notReady(now.why, "See the node's log");
  }
}

/** The error for calls that a node rejects or ends because it is stopping. */
export function stopping(): TailraceError {
  return notReady("the node is stopping", "Connect to another node, or try again in a moment");
}

function notReady(why: string, todo: string): TailraceError {
  return new TailraceError("not_ready", { what: "Cannot serve the request", why, todo }, { retryAfterMs });
}
