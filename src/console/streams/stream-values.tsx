/**
 * The facts about a stream that the tree and the stream's page both show.
 * @module
 */

import type { VNode } from "preact";
import { formatRate } from "../../base/units.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { toCloseReason } from "../../wire/close-reason.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { href } from "../core/route.ts";
import { textOf } from "../records/bytes.ts";
import { visible } from "../records/preview.tsx";
import type { PageProps } from "../ui/layout.tsx";
import { Badge, None, Time } from "../ui/values.tsx";
import type { Sample } from "./rate.ts";

export function recordCount({ highWatermark, logStart }: Stream): bigint {
  return highWatermark - logStart;
}

const closeLabels: Record<CloseReason, string> = {
  done: "Closed",
  stopped: "Closed: stopped",
  failed: "Closed: failed",
  abandoned: "Closed: abandoned",
};

export function StateBadge({
  stream,
}: {
  readonly stream: Pick<Stream, "state" | "closed" | "closeReason" | "fence">;
}): VNode {
  switch (stream.state) {
    case StreamState.UNAVAILABLE:
      return <Badge tone="bad">Unavailable</Badge>;
    case StreamState.READ_ONLY:
      return <Badge tone="bad">Read-only</Badge>;
    case StreamState.DELETING:
      return <Badge tone="warning">Deleting</Badge>;
  }
  if (stream.closed) {
    const reason = toCloseReason(stream.closeReason);
    return (
      <Badge tone={reason === "failed" || reason === "abandoned" ? "warning" : undefined}>{closeLabels[reason]}</Badge>
    );
  }
  return stream.fence.length > 0 ? <Badge tone="info">Fenced</Badge> : <Badge tone="good">Open</Badge>;
}

export function Rate({ sample }: { readonly sample: Sample | undefined }): VNode {
  if (sample?.perS === undefined) return <None />;
  return <span class={sample.perS === 0 ? "muted" : undefined}>{formatRate(sample.perS)}/s</span>;
}

export function Expiry({ stream: { keptUntil, settings, retentionPaused } }: { readonly stream: Stream }): VNode {
  const at = keptUntil ?? settings?.expiresAt;
  if (retentionPaused && (at || settings?.idleTtlS)) return <span class="muted">paused</span>;
  if (!settings?.idleTtlS) return at === undefined ? <span class="muted">never</span> : <Time at={at} isRelative />;
  return (
    <span>
      {at && <Time at={at} isRelative />} <small class="muted">if idle</small>
    </span>
  );
}

export function FenceToken({ fence }: Pick<Stream, "fence">): VNode {
  return <code>{visible(textOf(fence))}</code>;
}

/** The number of voters, and which of several leads. An observer needs some seconds to find a new leader. */
export function Replicas({ stream: { replicas } }: { readonly stream: Stream }): VNode {
  if (replicas === undefined || replicas.voters.length === 0) return <None />;
  const { voters, leader } = replicas;
  return (
    <span class="streams-replicas" title={`Voters: ${voters.join(", ")}`}>
      {voters.length}
      {voters.length > 1 && <small class="muted"> {leader ? `led by ${leader}` : "leader unknown"}</small>}
    </span>
  );
}

/** The links to the root of the tree, and to each prefix above a name or a prefix. */
export function trailTo(path: string): NonNullable<PageProps["trail"]> {
  const segments = path.split(/\/(?=.)/).slice(0, -1);
  const links = segments.map((text, at) => {
    return { text, href: href("streams", "", { prefix: `${segments.slice(0, at + 1).join("/")}/` }) };
  });
  return [{ text: "Streams", href: href("streams") }, ...links.filter(({ text }) => text !== "")];
}
