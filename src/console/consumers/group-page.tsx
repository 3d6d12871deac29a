import { SearchX } from "lucide-preact";
import type { VNode } from "preact";
import { counted, formatCount, formatDuration } from "../../base/units.ts";
import type { Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { api } from "../core/api.ts";
import { liveMs, useQuery } from "../core/query.ts";
import { href } from "../core/route.ts";
import { Card, Facts, Figures, Page } from "../ui/layout.tsx";
import { Empty, Loaded } from "../ui/notice.tsx";
import { Badge } from "../ui/values.tsx";
import { useChanges } from "./changes.tsx";
import { groups } from "./consumer.ts";
import { DeadLetters } from "./dead-letters.tsx";
import { Lag, type LagHistory, LagLine, withLag } from "./lag.tsx";
import { OffsetLink } from "./links.tsx";

export function GroupPage({ stream, name }: { readonly stream: string; readonly name: string }): VNode {
  const query = useQuery<{ group: Group | undefined; history: LagHistory }>(
    async (call, previous) => {
      const { group } = await api.consumers.getGroup({ stream, group: name }, call);
      return { group, history: group ? withLag(previous?.history, group) : [] };
    },
    [stream, name],
    { everyMs: liveMs },
  );
  const changes = useChanges(groups);
  const shown = query.data?.group;
  const trail = [
    { text: "Consumers", href: href("consumers") },
    { text: stream, href: href("streams", stream, { tab: "consumers" }) },
  ];
  return (
    <Page
      title={name}
      trail={trail}
      badges={<Badge>Group</Badge>}
      actions={shown && changes.buttonsOf(shown, { isSmall: false })}
    >
      <Loaded query={query}>
        {({ group, history }) =>
          group ? (
            <>
              <Summary group={group} history={history} />
              <DeadLetters key={`${group.streamId} ${group.deadLetterStream}`} group={group} />
            </>
          ) : (
            <Card isFlush>
              <Empty icon={SearchX} title="There is no such group">
                <p>It was deleted, or no worker has asked for records yet.</p>
              </Empty>
            </Card>
          )
        }
      </Loaded>
      {changes.dialog}
    </Page>
  );
}

function Summary({ group, history }: { readonly group: Group; readonly history: LagHistory }): VNode {
  const { stream, deadLetterStream } = group;
  const figure = (count: number | bigint, meaning: string) => (
    <>
      {formatCount(count)}
      <small class="consumers-meaning">{meaning}</small>
    </>
  );
  const hasRoute = deadLetterStream !== "" || group.deadLetterStreamHidden;
  return (
    <>
      <Figures
        facts={{
          Lag: (
            <>
              <Lag history={history} />
              <LagLine history={history} />
            </>
          ),
          Open: figure(group.open, "leased, or waiting for a lease"),
          Skipped: figure(group.skipped, "wait behind a blocked key"),
          Delayed: figure(
            group.delayed,
            group.delayedMaxReached ? "stopped at delayed_max" : "wait for their due time",
          ),
          Deleted: figure(group.deleted, "gone before they were done"),
        }}
      />
      <div class="columns">
        <Card title="Position">
          <Facts
            facts={{
              "Oldest record not done": <OffsetLink stream={stream} offset={group.oldestOffset} />,
              "Next record to lease": <OffsetLink stream={stream} offset={group.nextOffset} />,
            }}
          />
        </Card>
        <Card title="Settings">
          <Facts
            facts={{
              Lease: formatDuration(group.leaseMs),
              "Gives up": hasRoute ? `after ${counted(group.deliveriesMax, "delivery", "deliveries")}` : "never",
            }}
          />
        </Card>
      </div>
    </>
  );
}
