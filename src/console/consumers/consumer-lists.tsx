/**
 * The tables of groups and cursors, of one stream or of all.
 * @module
 */
import { ChevronRight, ChevronsLeft, SearchX, Users } from "lucide-preact";
import type { VNode } from "preact";
import { useRef } from "preact/hooks";
import { formatCount } from "../../base/units.ts";
import { pause } from "../../client/common/retry.ts";
import type { Cursor, Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { useMay } from "../core/caller.ts";
import { liveMs, type Query, useQuery } from "../core/query.ts";
import { href, hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { SearchField } from "../ui/field.tsx";
import { Card } from "../ui/layout.tsx";
import { Empty, Loaded } from "../ui/notice.tsx";
import { type Column, Table } from "../ui/table.tsx";
import { Badge, None, Time } from "../ui/values.tsx";
import { useChanges } from "./changes.tsx";
import { type Consumer, type ConsumerKind, cursors, groups, keyOf } from "./consumer.ts";
import { loadPage } from "./consumer-page.ts";
import { Lag, type LagHistory, LagLine, withLag } from "./lag.tsx";
import { groupHref, OffsetLink } from "./links.tsx";
import "./consumers.css";

/** A search may read all consumers of the cluster, so it waits for a pause in the typing, and is polled less often. */
const typingMs = 200;
const searchEveryMs = 2 * liveMs;

/** @param props.stream Empty: all streams that the caller may read. */
export function ConsumerLists({ stream }: { readonly stream: string }): VNode {
  const typed = useStore(route).params.get("filter") ?? "";
  const search = (filter: string) => navigate(hrefWith({ filter, groups: "", cursors: "" }), { replace: true });
  const scope = { stream, filter: typed.trim() };
  return (
    <>
      <div class="row">
        <SearchField label={stream ? "Find by name" : "Find by name or stream"} value={typed} onChange={search} />
      </div>
      <ConsumerList
        {...scope}
        kind={groups}
        title="Groups"
        description="Workers that share the records of a stream."
        origin="A group appears when its first worker asks for records."
        columns={groupColumns}
        hrefOf={groupHref}
      />
      <ConsumerList
        {...scope}
        kind={cursors}
        title="Cursors"
        description="Named positions of readers that process all records in order."
        origin="A cursor appears when its reader first commits."
        columns={cursorColumns}
      />
    </>
  );
}

const groupColumns: readonly Column<Group>[] = [
  { title: "Open", kind: "number", isOptional: true, cell: ({ open }) => formatCount(open) },
  { title: "Skipped", kind: "number", isOptional: true, cell: ({ skipped }) => formatCount(skipped) },
  { title: "Delayed", kind: "number", isOptional: true, cell: ({ delayed }) => formatCount(delayed) },
  { title: "Deleted", kind: "number", isOptional: true, cell: ({ deleted }) => formatCount(deleted) },
  { title: "Dead letters", isOptional: true, cell: routeState },
];

const cursorColumns: readonly Column<Cursor>[] = [
  { title: "Last commit", isOptional: true, cell: ({ committed }) => <Time at={committed} isRelative /> },
];

function routeState(group: Group): VNode {
  if (group.deadLettersStopped) return <Badge tone="bad">Stopped</Badge>;
  if (group.deadLetterStreamHidden) return <Badge>Hidden</Badge>;
  if (group.deadLetterStream === "") return <None />;
  return (
    <a class="consumers-route" href={groupHref(group)} title={group.deadLetterStream}>
      {group.deadLetterStream}
    </a>
  );
}

interface ListProps<Item extends Consumer> {
  readonly kind: ConsumerKind<Item>;
  readonly stream: string;
  readonly filter: string;
  readonly title: string;
  readonly description: string;
  /** How such a consumer is created. */
  readonly origin: string;
  /** The columns that only this kind has. */
  readonly columns: readonly Column<Item>[];
  readonly hrefOf?: (item: Item) => string;
}

function ConsumerList<Item extends Consumer>(props: ListProps<Item>): VNode {
  const { kind, stream, title, description, origin, hrefOf } = props;
  const may = useMay();
  const pageParam = `${kind.noun}s`;
  const pageToken = useStore(route).params.get(pageParam) ?? "";
  const query = useLivePage(props, pageToken);
  const changes = useChanges(kind);
  const nextPageToken = query.data?.nextPageToken;
  const historyOf = (item: Item) => query.data?.histories.get(keyOf(item)) ?? [];
  const Name = hrefOf ? "a" : "strong";
  const columns: (Column<Item> | false)[] = [
    {
      title: "Name",
      kind: "main",
      cell: (item) => (
        <>
          <Name class="consumers-name" title={item.name} {...(hrefOf && { href: hrefOf(item) })}>
            {item.name}
          </Name>
          {stream === "" && (
            <a class="consumers-stream" title={item.stream} href={href("streams", item.stream, { tab: "consumers" })}>
              {item.stream}
            </a>
          )}
        </>
      ),
    },
    { title: "Lag", kind: "number", cell: (item) => <Lag history={historyOf(item)} /> },
    { title: "Trend", isOptional: true, cell: (item) => <LagLine history={historyOf(item)} /> },
    {
      title: "Position",
      kind: "number",
      isOptional: true,
      cell: (item) => <OffsetLink stream={item.stream} offset={kind.progressOf(item).oldestOffset} />,
    },
    ...props.columns,
    may("configure", stream || undefined) && {
      title: "Actions",
      kind: "actions",
      cell: (item) => changes.buttonsOf(item, { isSmall: true }),
    },
  ];
  const pager = (pageToken || nextPageToken) && (
    <nav class="row" aria-label={`Pages of ${pageParam}`}>
      {pageToken && (
        <Button isSmall icon={ChevronsLeft} href={hrefWith({ [pageParam]: "" })}>
          First page
        </Button>
      )}
      {nextPageToken && (
        <Button isSmall icon={ChevronRight} href={hrefWith({ [pageParam]: nextPageToken })}>
          Next page
        </Button>
      )}
    </nav>
  );
  return (
    <Card title={title} description={description} actions={pager} isFlush>
      <Loaded query={query}>
        {({ items, filter }) => {
          if (items.length > 0) return <Table label={title} columns={columns} rows={items} keyOf={keyOf} />;
          if (pageToken !== "") return <Empty icon={SearchX} title={`No more ${pageParam}`} />;
          return filter === "" ? (
            <Empty icon={Users} title={`No ${pageParam}`}>
              <p>{origin}</p>
            </Empty>
          ) : (
            <Empty icon={SearchX} title={`No ${kind.noun} matches`}>
              <p>
                The search covers all {pageParam} of {stream ? "this stream" : "the streams that you may read"}.
              </p>
            </Empty>
          );
        }}
      </Loaded>
      {changes.dialog}
    </Card>
  );
}

interface LivePage<Item> {
  readonly items: readonly Item[];
  readonly nextPageToken: string;
  readonly filter: string;
  readonly histories: ReadonlyMap<string, LagHistory>;
}

/** The rows of the last search stay in view until the next one has its own, and pass their histories on. */
function useLivePage<Item extends Consumer>(
  { kind, stream, filter }: ListProps<Item>,
  pageToken: string,
): Query<LivePage<Item>> {
  const shown = useRef<LivePage<Item> | undefined>(undefined);
  const { data, error } = useQuery<LivePage<Item>>(
    async (call, previous) => {
      if (previous === undefined && filter !== "") await pause(typingMs, call.signal);
      const page = await loadPage(kind, { stream, pageToken, filter }, call);
      const earlier = shown.current?.histories;
      const histories = new Map(page.items.map((item) => [keyOf(item), withLag(earlier?.get(keyOf(item)), item)]));
      return { ...page, filter, histories };
    },
    [stream, pageToken, filter],
    { everyMs: filter === "" ? liveMs : searchEveryMs },
  );
  if (data !== undefined || error !== undefined) shown.current = data;
  return { data: shown.current, error };
}
