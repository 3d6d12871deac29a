import { Plus, PowerOff, SearchX, Webhook } from "lucide-preact";
import type { VNode } from "preact";
import { formatCount } from "../../base/units.ts";
import { coversStream } from "../../model/stream-pattern.ts";
import type { Subscription } from "../../wire/gen/tailrace/v1/push_pb.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { Lag, type LagHistory, withLag } from "../consumers/lag.tsx";
import { api } from "../core/api.ts";
import { useIsAccessToken, useMay } from "../core/caller.ts";
import { liveMs, type RequestOptions, useQuery } from "../core/query.ts";
import { href, hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { SearchField } from "../ui/field.tsx";
import { Card } from "../ui/layout.tsx";
import { Empty, Notice } from "../ui/notice.tsx";
import { type Column, Table } from "../ui/table.tsx";
import { CodeBlock, None, Time } from "../ui/values.tsx";
import { useDialogs } from "./dialogs.tsx";
import { SettingsDialog } from "./settings-dialog.tsx";
import { LoadedPush, StateBadge } from "./subscription-values.tsx";

/** The largest page of the API, which holds all subscriptions that a cluster can have. */
const pageSize = 1_000;
const rowsMax = 100;

interface Row {
  readonly subscription: Subscription;
  readonly history: LagHistory;
}

interface Listing {
  readonly isEnabled: boolean;
  readonly rows: readonly Row[];
}

/** @param props.stream Lists only the subscriptions that cover it. */
export function SubscriptionList({ stream }: { readonly stream?: Stream }): VNode {
  const name = stream?.name;
  const may = useMay();
  const isAccessToken = useIsAccessToken();
  const query = useQuery<Listing>((call, previous) => load(name, previous, call), [name], { everyMs: liveMs });
  const dialogs = useDialogs();
  const typed = useStore(route).params.get("filter") ?? "";
  const search = (filter: string) => navigate(hrefWith({ filter }), { replace: true });
  const create = () => dialogs.open((props) => <SettingsDialog {...props} streams={name ?? ""} />);
  return (
    <>
      <LoadedPush query={query}>
        {({ isEnabled, rows }) =>
          !isEnabled && rows.length === 0 ? (
            <PushOff />
          ) : (
            <>
              {!isEnabled && rows.some(({ subscription }) => !subscription.pull) && (
                <Notice tone="warning" title="This node has no push key">
                  Start it with the same <code>--push-key</code> as the other nodes.
                </Notice>
              )}
              <div class="row">
                <SearchField label="Find by name, stream or host" value={typed} onChange={search} />
                {isEnabled && !isAccessToken && may("configure", name) && (
                  <div class="push">
                    <Button kind="primary" icon={Plus} onClick={create}>
                      Create subscription
                    </Button>
                  </div>
                )}
              </div>
              <Card isFlush>
                <Matches rows={rows} filter={typed.trim().toLowerCase()} />
              </Card>
            </>
          )
        }
      </LoadedPush>
      {dialogs.shown}
    </>
  );
}

async function load(stream: string | undefined, previous: Listing | undefined, call: RequestOptions): Promise<Listing> {
  const { subscriptions, enabled } = await api.push.listSubscriptions({ pageSize }, call);
  const histories = new Map(previous?.rows.map(({ subscription, history }) => [subscription.name, history]));
  const rows = subscriptions
    .filter(({ streams }) => stream === undefined || coversStream(streams, stream))
    .map((subscription) => ({ subscription, history: withLag(histories.get(subscription.name), subscription) }));
  return { isEnabled: enabled, rows };
}

function PushOff(): VNode {
  return (
    <Card isFlush>
      <Empty icon={PowerOff} title="Push is off">
        <p>
          A subscription sends records to a URL. To turn push on, create a key and give the same file to every node.
        </p>
        <CodeBlock
          label="the commands"
          text={"openssl rand -base64 32 > push.key\ntailrace serve --push-key push.key"}
        />
        <p>
          Workers need no key: <code>tailrace subscriptions set NAME 'orders/*' --pull</code>
        </p>
      </Empty>
    </Card>
  );
}

function Matches({ rows, filter }: { readonly rows: readonly Row[]; readonly filter: string }): VNode {
  if (rows.length === 0) {
    return (
      <Empty icon={Webhook} title="No subscriptions">
        <p>A subscription sends the records of a stream, or of all streams under a prefix, to a URL.</p>
      </Empty>
    );
  }
  const matches = rows.filter(({ subscription: { name, streams, origin } }) =>
    [name, streams, origin].some((text) => text.toLowerCase().includes(filter)),
  );
  if (matches.length === 0) return <Empty icon={SearchX} title="No subscription matches" />;
  const keyOf = ({ subscription }: Row) => subscription.name;
  return (
    <>
      <Table label="Subscriptions" columns={columns} rows={matches.slice(0, rowsMax)} keyOf={keyOf} />
      {matches.length > rowsMax && (
        <p class="consumers-pager muted">
          These are the first {rowsMax} of {formatCount(matches.length)}. Search for the others.
        </p>
      )}
    </>
  );
}

const columns: readonly Column<Row>[] = [
  {
    title: "Name",
    kind: "main",
    cell: ({ subscription: { name, streams, origin, pull } }) => (
      <>
        <a class="consumers-name" title={name} href={href("subscriptions", name)}>
          {name}
        </a>
        <small class="consumers-stream muted">
          {streams} → {pull ? "workers" : origin}
        </small>
      </>
    ),
  },
  { title: "State", cell: ({ subscription }) => <StateBadge subscription={subscription} /> },
  { title: "Lag", kind: "number", cell: ({ history }) => <Lag history={history} /> },
  {
    title: "Deleted",
    kind: "number",
    isOptional: true,
    cell: ({ subscription: { deleted, uncountedLosses } }) =>
      deleted > 0n || uncountedLosses > 0 ? (
        <span title="Records that were deleted before their delivery">
          {formatCount(deleted)}
          {uncountedLosses > 0 && " or more"}
        </span>
      ) : (
        <None />
      ),
  },
  {
    title: "Last error",
    isOptional: true,
    cell: ({ subscription: { lastError } }) =>
      lastError ? (
        <div class="subscriptions-error" title={lastError.message}>
          {lastError.message}
          <small class="consumers-meaning muted">
            <Time at={lastError.time} isRelative />
          </small>
        </div>
      ) : (
        <None />
      ),
  },
  { title: "Next attempt", isOptional: true, cell: (row) => <Time at={row.subscription.nextAttempt} isRelative /> },
];
