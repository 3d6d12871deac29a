/**
 * Small displays of one value.
 * @module
 */
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import type { ComponentChildren, VNode } from "preact";
import { formatDuration } from "../../base/units.ts";
import { CopyButton } from "./button.tsx";
import type { Tone } from "./notice.tsx";

export function Badge({
  tone,
  children,
}: {
  readonly tone?: Tone | undefined;
  readonly children: ComponentChildren;
}): VNode {
  return <span class={`badge ${tone ?? ""}`}>{children}</span>;
}

/** Stands for a value that is absent or unknown. */
export function None(): VNode {
  return <span class="muted">–</span>;
}

export interface TimeProps {
  readonly at: Timestamp | undefined;
  /** `5 min ago` or `in 2 h`, instead of the local date and time. */
  readonly isRelative?: boolean;
}

/** The tooltip has the exact time in UTC. */
export function Time({ at, isRelative }: TimeProps): VNode {
  if (at === undefined) return <None />;
  const date = new Date(Number(at.seconds) * 1_000 + Math.floor(at.nanos / 1e6));
  return (
    <time dateTime={date.toISOString()} title={date.toISOString()}>
      {isRelative ? relativeTime(date.getTime() - Date.now()) : localTime(date)}
    </time>
  );
}

/** `2026-03-01 14:05:09.120`, in the browser's time zone. */
export function localTime(date: Date): string {
  const shifted = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return shifted.toISOString().replace("T", " ").replace("Z", "");
}

function relativeTime(aheadMs: number): string {
  if (Math.abs(aheadMs) < 10_000) return aheadMs > 1_000 ? `in ${Math.floor(aheadMs / 1_000)} s` : "just now";
  return aheadMs > 0 ? `in ${formatDuration(aheadMs)}` : `${formatDuration(-aheadMs)} ago`;
}

export interface MeterProps {
  /** From 0 to 1. */
  readonly share: number;
  readonly tone?: Tone | undefined;
}

/** A bar that illustrates a figure. The figure itself must be beside it. */
export function Meter({ share, tone }: MeterProps): VNode {
  return (
    <span class={`meter ${tone ?? ""}`} aria-hidden="true">
      <span style={{ width: `${Math.min(Math.max(share, 0), 1) * 100}%` }} />
    </span>
  );
}

/** @param props.label Completes "Copy …". */
export function CodeBlock({ text, label }: { readonly text: string; readonly label: string }): VNode {
  return (
    <div class="code">
      <pre>{text}</pre>
      <CopyButton text={text} label={`Copy ${label}`} />
    </div>
  );
}
