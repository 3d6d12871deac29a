/**
 * Messages in place of content, or beside it: notices, errors, and the empty and loading states.
 * @module
 */
import { CircleAlert, CircleCheck, Info, type LucideIcon, TriangleAlert } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { formatCount } from "../../base/units.ts";
import { RequestError } from "../../client/common/errors.ts";
import { Fate } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { isOnline } from "../core/caller.ts";
import type { Query } from "../core/query.ts";
import { useStore } from "../core/store.ts";

export type Tone = "info" | "good" | "warning" | "bad";

const icons = { info: Info, good: CircleCheck, warning: TriangleAlert, bad: CircleAlert };

export interface NoticeProps {
  readonly tone: Tone;
  readonly title?: ComponentChildren;
  /** Screen readers announce it when it appears. */
  readonly isAlert?: boolean;
  readonly children?: ComponentChildren;
}

export function Notice({ tone, title, isAlert, children }: NoticeProps): VNode {
  const Icon = icons[tone];
  return (
    <div class={`notice ${tone}`} role={isAlert ? "alert" : undefined}>
      <Icon size={16} />
      <div>
        {title && <strong>{title}</strong>}
        {children && <div>{children}</div>}
      </div>
    </div>
  );
}

/** An error with its hint. */
export function ErrorNotice({ error }: { readonly error: Error | undefined }): VNode | null {
  if (error === undefined) return null;
  const [title, hint] = error instanceof RequestError ? wordsOf(error) : [error.message];
  return (
    <Notice tone="bad" isAlert title={title}>
      {hint}
    </Notice>
  );
}

/** The node writes its hints for programs. These replace the ones that a person at a form can't follow. */
function wordsOf({ kind, reason, detail, message, todo }: RequestError): [title: string, hint: string] {
  const check = "A change may have been made all the same. Check before you try again.";
  if (kind === "lost") return [`The node did not respond: ${message}`, check];
  if (reason === "FATE_UNKNOWN" || detail?.fate === Fate.UNKNOWN) return [message, check];
  if (reason === "STREAM_REPLACED") return ["The stream was deleted and created again", "Open it again."];
  if (reason === "FENCED") return ["A writer has changed the stream's fence meanwhile", "Check it, then start again."];
  if (reason === "BELOW_LOG_START")
    return ["These records were trimmed", `The stream now starts at offset ${formatCount(detail?.logStart ?? 0)}.`];
  if (reason === "PAST_END")
    return ["This offset is past the end", `The stream ends at offset ${formatCount(detail?.nextOffset ?? 0)}.`];
  return [message, todo];
}

export interface LoadedProps<T> {
  readonly query: Query<T>;
  readonly children: (data: T) => ComponentChildren;
}

/** Shows the data of a query, its error, or a placeholder. Data stays in view during a transient failure. */
export function Loaded<T>({ query: { data, error }, children }: LoadedProps<T>): VNode {
  // The banner of the shell reports a lost connection.
  const shown = useStore(isOnline) ? error : undefined;
  return (
    <>
      {shown?.isPassing || shown?.isThrottled ? (
        <Notice tone="warning" title={shown.kind === "lost" ? "The node did not respond" : shown.message}>
          The console keeps trying.
        </Notice>
      ) : (
        <ErrorNotice error={shown} />
      )}
      {data === undefined ? shown === undefined && <Loading /> : children(data)}
    </>
  );
}

export function Loading(): VNode {
  return (
    <div class="loading" aria-busy="true">
      <span class="hidden">Loading</span>
    </div>
  );
}

export interface EmptyProps {
  readonly icon: LucideIcon;
  readonly title: string;
  readonly children?: ComponentChildren;
}

export function Empty({ icon: Icon, title, children }: EmptyProps): VNode {
  return (
    <div class="empty">
      <Icon size={22} />
      <strong>{title}</strong>
      {children}
    </div>
  );
}
