import type { VNode } from "preact";
import { formatBytes, formatCount } from "../../base/units.ts";
import { StreamConsumers } from "../consumers/stream-consumers.tsx";
import { api } from "../core/api.ts";
import { useMay } from "../core/caller.ts";
import { liveMs, useQuery } from "../core/query.ts";
import { href, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { StreamRecords } from "../records/stream-records.tsx";
import { Figures, Page, Tabs } from "../ui/layout.tsx";
import { Loaded } from "../ui/notice.tsx";
import { Time } from "../ui/values.tsx";

export function StreamPage({ name }: { readonly name: string }): VNode {
  const may = useMay();
  const query = useQuery(async (call) => (await api.streams.getStream({ name }, call)).stream, [name], {
    everyMs: liveMs,
  });
  const tabs = [
    { tab: "", text: "Records", component: StreamRecords },
    ...(may("read", name) ? [{ tab: "consumers", text: "Consumers", component: StreamConsumers }] : []),
  ];
  const asked = useStore(route).params.get("tab");
  const current = tabs.find(({ tab }) => tab === asked) ?? tabs[0];
  return (
    <Page title={name} trail={[{ text: "Streams", href: href("streams") }]}>
      <Loaded query={query}>
        {(stream) =>
          stream && (
            <>
              <Figures
                facts={{
                  Records: formatCount(stream.highWatermark - stream.logStart),
                  Size: formatBytes(Number(stream.storedBytes)),
                  "Last append": <Time at={stream.lastAppendTime} isRelative />,
                }}
              />
              <Tabs
                label="Stream"
                tabs={tabs.map(({ tab, text }) => ({
                  text,
                  href: href("streams", name, { tab }),
                  isCurrent: tab === current?.tab,
                }))}
              />
              {current && <current.component key={String(stream.id)} stream={stream} />}
            </>
          )
        }
      </Loaded>
    </Page>
  );
}
