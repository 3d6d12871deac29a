/**
 * The tree of streams. Parameters of its URL:
 * - `prefix`: the root of the tree.
 * - `q`: a part of the names to find.
 * - `order`: `newest` for the newest stream first.
 * - `open`: the open prefixes, separated by commas.
 * - `page`: the token of the page.
 * @module
 */
import { ChevronLeft, ChevronRight, EyeOff, Layers, SearchX } from "lucide-preact";
import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { isSystemName } from "../../model/stream-name.ts";
import { caller, useMay } from "../core/caller.ts";
import { liveMs, useQuery } from "../core/query.ts";
import { href, hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { Choice, SearchField } from "../ui/field.tsx";
import { Card, Page } from "../ui/layout.tsx";
import { Empty, Loaded } from "../ui/notice.tsx";
import { CreateButton } from "./create-dialog.tsx";
import { FirstRecord, firstStreamName } from "./first-record.tsx";
import { StreamPage } from "./stream-page.tsx";
import { trailTo } from "./stream-values.tsx";
import { loadTree, openMax, type Place, type Tree } from "./tree.ts";
import { TreeTable } from "./tree-table.tsx";
import { OpenByName } from "./unseen-stream.tsx";
import "./streams.css";

export function StreamsView(): VNode {
  const { name } = useStore(route);
  return name === "" ? <TreePage /> : <StreamPage name={name} />;
}

function TreePage(): VNode {
  const { params } = useStore(route);
  const place = placeOf(params);
  const { prefix, search, isNewestFirst, pageToken, open } = place;
  const may = useMay();
  const permissions = useStore(caller)?.permissions ?? [];

  // The last rows stay until the next ones arrive, so that the table doesn't flash and keeps the focus.
  const last = useRef<{ readonly place: Place; readonly tree: Tree } | undefined>(undefined);
  const { data, error } = useQuery(
    async (call) => ({ place, tree: await loadTree(place, last.current?.tree, call) }),
    [prefix, search, isNewestFirst, pageToken, open.join()],
    { everyMs: liveMs },
  );
  if (data !== undefined || error !== undefined) last.current = data;

  // The guide outlasts the node's emptiness, to show the record that ends it.
  const isRoot = prefix + search + pageToken === "";
  const wasEmpty = useRef(false);
  wasEmpty.current = isRoot && (wasEmpty.current || data?.tree.rows.length === 0);
  const guidedName = wasEmpty.current ? firstStreamName(permissions, may) : undefined;
  const hasOnlyGuide = guidedName !== undefined && last.current?.tree.rows.length === 0;

  const seesSystem = permissions.some(({ operation, streams }) => operation === "view" && streams.some(isSystemName));
  return (
    <Page
      title={prefix === "_" ? "System streams" : prefix || "Streams"}
      {...(prefix !== "" && { trail: trailTo(prefix) })}
      actions={!isSystemName(prefix) && may("create") && <CreateButton name={prefix} />}
    >
      <div class="row">
        {!hasOnlyGuide && may("view") && (
          <SearchField
            label={prefix === "" ? "Find streams by name" : "Find streams below this prefix"}
            value={params.get("q") ?? ""}
            onChange={(q) => navigate(hrefWith({ q, page: undefined }), { replace: true })}
          />
        )}
        {!hasOnlyGuide && may("view") && (
          <Choice
            label="Order of streams"
            options={{ "": "By name", newest: "Newest first" }}
            value={isNewestFirst ? "newest" : ""}
            onChange={(order) => navigate(hrefWith({ order, page: undefined }))}
          />
        )}
        {seesSystem && (
          <Choice
            label="Kind of streams"
            options={{ "": "Your streams", _: "System" }}
            value={isSystemName(prefix) ? "_" : ""}
            onChange={(root) => navigate(href("streams", "", { prefix: root }))}
          />
        )}
      </div>
      {!hasOnlyGuide && (
        <Loaded query={{ data: last.current, error }}>{(shown) => <Listing {...shown} asked={place} />}</Loaded>
      )}
      {guidedName !== undefined && <FirstRecord name={guidedName} />}
      <OpenByName />
    </Page>
  );
}

function placeOf(params: URLSearchParams): Place {
  // People paste the patterns of policies, such as `orders/*`.
  const withoutStar = (name: string) => (params.get(name) ?? "").trim().replace(/^\*|\*$/g, "");
  const open = params.get("open")?.split(",") ?? [];
  return {
    prefix: withoutStar("prefix"),
    search: withoutStar("q"),
    isNewestFirst: params.get("order") === "newest",
    pageToken: params.get("page") ?? "",
    open,
  };
}

/** How many pages remember the page before them. */
const backLinksMax = 1_000;
/** Tokens lead only forward. The map outlasts the listing, for the way back from a stream. */
const earlierPages = new Map<string, string>();

/** @param props.asked The place in the URL. It differs from `place` while its rows are loaded. */
function Listing({ tree, place, asked }: { readonly tree: Tree; readonly place: Place; readonly asked: Place }): VNode {
  const { pageToken } = place;
  const { nextPageToken } = tree;
  const listing = JSON.stringify([useStore(caller)?.subject, tree.prefix, place.search]);
  useEffect(() => {
    if (earlierPages.size >= backLinksMax) earlierPages.clear();
    earlierPages.set(listing + nextPageToken, pageToken);
  }, [listing, pageToken, nextPageToken]);
  const previous = earlierPages.get(listing + pageToken);
  useEffect(() => {
    scrollTo(0, 0);
  }, [place.prefix, pageToken]);

  function setOpen(prefix: string, isOpen: boolean): void {
    const others = asked.open.filter((each) => !each.startsWith(prefix));
    if (isOpen && asked.open.includes(prefix)) return;
    // The prefix that was opened first makes room, unless the new one is below it.
    const isAbove = (each: string) => Number(prefix.startsWith(each));
    const open = isOpen ? [...others.sort((a, b) => isAbove(a) - isAbove(b)), prefix] : others;
    if (isOpen && open.filter(isAbove).length > openMax) navigate(href("streams", "", { prefix }));
    else navigate(hrefWith({ open: open.slice(-openMax).join() }), { replace: true });
  }
  return (
    <>
      <Card isFlush>
        {tree.rows.length > 0 ? (
          <TreeTable tree={tree} showsCreation={place.isNewestFirst} onOpen={setOpen} />
        ) : (
          <NoRows place={place} />
        )}
      </Card>
      {pageToken + nextPageToken !== "" && (
        <nav class="row end" aria-label="Pages">
          {pageToken !== "" && (
            <Button icon={ChevronLeft} href={hrefWith({ page: previous })}>
              {previous === undefined ? "First page" : "Previous page"}
            </Button>
          )}
          {nextPageToken !== "" && (
            <Button href={hrefWith({ prefix: tree.prefix, page: nextPageToken })}>
              Next page
              <ChevronRight size={16} />
            </Button>
          )}
        </nav>
      )}
    </>
  );
}

function NoRows({ place: { prefix, search, pageToken } }: { readonly place: Place }): VNode {
  const may = useMay();
  if (!may("view")) {
    return (
      <Empty icon={EyeOff} title="You may not view any stream">
        {may("observe") && <a href={href("cluster")}>Go to the cluster</a>}
        <a href={href("access")}>See what you may do</a>
      </Empty>
    );
  }
  if (pageToken !== "") return <Empty icon={Layers} title="There are no more streams" />;
  if (search !== "") {
    return (
      <Empty icon={SearchX} title={`No name contains "${search}"`}>
        {prefix !== "" && <a href={href("streams", "", { q: search })}>Search all streams</a>}
      </Empty>
    );
  }
  return (
    <Empty icon={Layers} title={prefix === "" ? "No streams yet" : `No name begins with "${prefix}"`}>
      <p>A stream is an ordered log of records. Each stream that you may view appears here when it is created.</p>
    </Empty>
  );
}
