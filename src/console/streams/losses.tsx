/**
 * The sentences of confirmations that name what a change loses.
 * @module
 */
import type { VNode } from "preact";
import { counted, formatBytes, formatCount } from "../../base/units.ts";
import { coversStream } from "../../model/stream-pattern.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { totalBytesOf } from "../../wire/stream-size.ts";
import { api } from "../core/api.ts";
import { useMay } from "../core/caller.ts";
import { liveMs, type Query, type RequestOptions, useQuery } from "../core/query.ts";
import { recordCount } from "./stream-values.tsx";

export interface Consumers {
  /** Each has the offset of the first record that it still needs. */
  readonly all: readonly { readonly kind: "cursor" | "group"; readonly name: string; readonly offset: bigint }[];
  readonly isComplete: boolean;
}

const listedMax = 1_000;
const routePagesMax = 20;
const namedMax = 8;

/** The stream's cursors and groups. The data is null if the caller may not list them. */
export function useConsumers({ name: stream, id: streamId }: Stream): Query<Consumers | null> {
  const mayRead = useMay()("read", stream);
  return useQuery(
    async (call) => {
      if (!mayRead) return null;
      const request = { stream, streamId, pageSize: listedMax };
      const { cursors, nextPageToken: moreCursors } = await api.consumers.listCursors(request, call);
      const { groups, nextPageToken: moreGroups } = await api.consumers.listGroups(request, call);
      const all = [
        ...cursors.map(({ name, offset }) => ({ kind: "cursor", name, offset }) as const),
        ...groups.map(({ name, oldestOffset }) => ({ kind: "group", name, offset: oldestOffset }) as const),
      ];
      return { all, isComplete: moreCursors + moreGroups === "" };
    },
    [streamId, mayRead],
    { everyMs: liveMs },
  );
}

/** `1,200 records (offsets 0 to 1,199; about 3.4 MB)`. The size of a part is estimated from its share of the records. */
export function recordsBelow(stream: Stream, end: bigint): string {
  const count = end - stream.logStart;
  if (count <= 0n) return "no records";
  const bytes = formatBytes(Number((totalBytesOf(stream) * count) / (recordCount(stream) || count)));
  const offsets = `${count > 1n ? `offsets ${formatCount(stream.logStart)} to` : "offset"} ${formatCount(end - 1n)}`;
  return `${counted(count, "record")} (${offsets}; ${end < stream.highWatermark ? "about " : ""}${bytes})`;
}

export interface AffectedConsumersProps {
  readonly query: Query<Consumers | null>;
  /** Only the consumers that still need a record below this offset lose it. Absent: all consumers are deleted. */
  readonly below?: bigint;
}

export function AffectedConsumers({ query: { data, error }, below }: AffectedConsumersProps): VNode {
  const effect = below === undefined ? "Deleted with it" : "Not yet processed by";
  if (data === undefined && error === undefined) return <p>Checking its cursors and groups…</p>;
  if (!data) {
    const why = error === undefined ? "You may not list them" : "They can't be listed now";
    const loss = below === undefined ? "are deleted with it" : "may still need these records";
    return <p>{`Its cursors and groups ${loss}. ${why}.`}</p>;
  }
  const affected = data.all.filter(({ offset }) => below === undefined || offset < below);
  const parts = (["cursor", "group"] as const).flatMap((kind) => {
    const names = affected.filter((each) => each.kind === kind).map(({ name }) => name);
    return names.length === 0 ? [] : [named(names, kind)];
  });
  const none = below === undefined ? "It has no cursors or groups." : "No cursor or group still needs them.";
  return (
    <p>
      {parts.length === 0 ? none : `${effect}: ${parts.join(" and ")}.`}
      {!data.isComplete && ` Only the first ${formatCount(listedMax)} of each kind were checked.`}
    </p>
  );
}

/** Names the subscriptions that cover a stream. The API doesn't say how far each has come in that stream. */
export function AffectedSubscriptions({ stream }: { readonly stream: string }): VNode | null {
  const { data, error } = useQuery((call) => api.push.listSubscriptions({ pageSize: listedMax }, call), []);
  if (error !== undefined) return <p>Subscriptions may still need these records. They can't be listed now.</p>;
  const names = data?.subscriptions.filter(({ streams }) => coversStream(streams, stream)).map(({ name }) => name);
  return names?.length ? <p>{`Undelivered records are lost for ${named(names, "subscription")}.`}</p> : null;
}

/** Names the groups that send their dead letters to a stream that will accept none. */
export function RoutedGroups({ stream }: { readonly stream: string }): VNode | null {
  const mayRead = useMay()("read");
  const { data, error } = useQuery(async (call) => (mayRead ? await routedTo(stream, call) : undefined), [mayRead]);
  if (error !== undefined) return <p>Groups may send their dead letters to it. They can't be listed now.</p>;
  if (data === undefined || (data.names.length === 0 && data.isComplete)) return null;
  return (
    <p>
      {data.names.length > 0 &&
        `It takes the dead letters of ${named(data.names, "group")}. Their failed records will stay in their groups.`}
      {!data.isComplete && ` Only ${formatCount(routePagesMax * listedMax)} groups were checked for dead letters.`}
    </p>
  );
}

async function routedTo(stream: string, call: RequestOptions): Promise<{ names: string[]; isComplete: boolean }> {
  const names: string[] = [];
  let pageToken = "";
  for (let pages = 0; pages < routePagesMax; pages++) {
    const { groups, nextPageToken } = await api.consumers.listGroups({ pageSize: listedMax, pageToken }, call);
    for (const group of groups) if (group.deadLetterStream === stream) names.push(`${group.name} of ${group.stream}`);
    pageToken = nextPageToken;
    if (pageToken === "") break;
  }
  return { names, isComplete: pageToken === "" };
}

/** `2 cursors (billing, search)` */
function named(names: readonly string[], noun: string): string {
  const shown = names.length > namedMax ? [...names.slice(0, namedMax), "…"] : names;
  return `${counted(names.length, noun)} (${shown.join(", ")})`;
}
