/**
 * The two pipelines to a stream's leader: to the log on this node, and through one AppendStream call to another node.
 * @module
 */
import { TailraceError } from "../model/errors.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import type { PipelineState, Requester } from "../stream/types.ts";
import type { LeaderRoute, RouteContext } from "./leader-route.ts";
import { NoResponseError, UnreachableError } from "./peers.ts";
import type { AppendPipeline } from "./pipelined-appends.ts";
import { noLeader, outcomeUnknown, type RequestLabel } from "./rejections.ts";

export function localPipeline(local: LocalStream, route: LeaderRoute, label: RequestLabel): AppendPipeline {
  const pipeline: PipelineState = { isBroken: false };
  return {
    get isCurrent() {
      return route.isHere && !pipeline.isBroken;
    },
    append: (payload, options) => route.here(() => local.append(payload, { ...options, pipeline })),
    failure: (error) => route.failure(error, "here").kind,
    explain: (error) => route.explain(label, error),
    end() {},
  };
}

interface ForwardedPipelineOptions {
  readonly context: RouteContext;
  readonly node: string;
  readonly local: LocalStream;
  readonly route: LeaderRoute;
  readonly label: RequestLabel;
  readonly requester: Requester;
}

export function forwardedPipeline(options: ForwardedPipelineOptions): AppendPipeline {
  const { context, node, local, route, label, requester } = options;
  const call = context.peers.openAppendStream(node, { name: local.name, id: local.id }, requester);
  let unanswered = 0;
  /** Unanswered appends that must not be sent twice. */
  let unrepeatable = 0;
  let stops: readonly (() => void)[] = [];
  // A former leader may never respond. Stop waiting if all unanswered appends are idempotent: they are retried at the
  // next leader.
  const check = () => {
    if (unrepeatable === 0 && unanswered > 0 && route.hasLeft(node)) call.abandon();
  };
  return {
    get isCurrent() {
      return call.isOpen && route.elsewhere === node;
    },
    async append(payload, options) {
      const isRepeatable = options.producer !== undefined;
      if (unanswered === 0) stops = [route.onLeadership(check), context.waits.onEnd(() => call.abandon())];
      unanswered += 1;
      if (!isRepeatable) unrepeatable += 1;
      try {
        return await call.append(payload, options);
      } finally {
        unanswered -= 1;
        if (!isRepeatable) unrepeatable -= 1;
        if (unanswered === 0) for (const stop of stops) stop();
        else if (!isRepeatable) check();
      }
    },
    failure(error) {
      // The other node ends the call when the client's token expires. The client may have just presented a newer token
      // to this node, so a retry may succeed.
      const isExpired = error instanceof TailraceError && error.reason === "unauthenticated";
      if (isExpired) return error.facts.fate === "unknown" ? "unknown" : "no effect";
      return route.failure(error, "there").kind;
    },
    explain(error) {
      if (error instanceof NoResponseError) return outcomeUnknown(label);
      return error instanceof UnreachableError ? noLeader(label, context.limits) : error;
    },
    end: () => call.end(),
  };
}
