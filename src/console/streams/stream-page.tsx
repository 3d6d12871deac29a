import { CloudOff, EyeOff, type LucideIcon, SearchX, Trash2 } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useRef } from "preact/hooks";
import { formatBytes, formatCount } from "../../base/units.ts";
import { isSystemName, nameFault } from "../../model/stream-name.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { totalBytesOf } from "../../wire/stream-size.ts";
import { StreamConsumers } from "../consumers/stream-consumers.tsx";
import { api } from "../core/api.ts";
import { useMay } from "../core/caller.ts";
import { liveMs, type RequestOptions, useQuery } from "../core/query.ts";
import { href, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { StreamRecords } from "../records/stream-records.tsx";
import { SubscriptionList } from "../subscriptions/subscription-list.tsx";
import { Card, Figures, Page, Tabs } from "../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../ui/notice.tsx";
import { Time } from "../ui/values.tsx";
import { CreateButton } from "./create-dialog.tsx";
import { type Samples, sample } from "./rate.ts";
import { StreamSettings } from "./stream-settings.tsx";
import { StreamSnapshot } from "./stream-snapshot.tsx";
import { Expiry, Rate, Replicas, recordCount, StateBadge, trailTo } from "./stream-values.tsx";
import { UnseenChanges } from "./unseen-stream.tsx";

interface Live {
  readonly stream: Stream;
  readonly samples: Samples;
}

export function StreamPage({ name }: { readonly name: string }): VNode {
  const may = useMay();
  const fault = nameFault(name);
  if (fault !== undefined) {
    return (
      <Absent name="Not found" icon={SearchX} title={`No stream can have the name "${name}"`}>
        <p>It is invalid: {fault}.</p>
        <a href={href("streams", "", { q: name })}>Search for it</a>
      </Absent>
    );
  }
  if (may("view", name)) return <ViewedStream name={name} />;
  return (
    <Absent name={name} icon={EyeOff} title="You may not view a stream of this name">
      <a href={href("access")}>See what you may do</a>
      <UnseenChanges name={name} />
    </Absent>
  );
}

function ViewedStream({ name }: { readonly name: string }): VNode {
  const may = useMay();
  const query = useQuery<Live | undefined>((call, previous) => load(name, previous, call), [name], { everyMs: liveMs });
  const { data, error } = query;
  const firstId = useRef<bigint | undefined>(undefined);
  firstId.current ??= data?.stream.id;

  if (error?.reason === "STREAM_NOT_FOUND") {
    const wasSeen = firstId.current !== undefined;
    const title = wasSeen ? "This stream was deleted, or has expired" : "There is no stream of this name";
    return (
      <Absent name={name} icon={wasSeen ? Trash2 : SearchX} title={title}>
        <p>If a stream of this name is created, it appears here.</p>
        <a href={href("streams", "", { prefix: name })}>Show the names that begin like it</a>
        {may("create", name) && !isSystemName(name) && <CreateButton name={name} />}
      </Absent>
    );
  }
  const isUnavailable = error?.reason === "NOT_READY";
  if (isUnavailable && data === undefined) return <Unavailable name={name} why={error.message} />;
  const shown = data && (isUnavailable ? { ...data.stream, state: StreamState.UNAVAILABLE } : data.stream);
  return (
    <Page title={name} trail={trailTo(name)} badges={shown && <StateBadge stream={shown} />}>
      {data && data.stream.id !== firstId.current && (
        <Notice tone="info" isAlert title="This stream was deleted and created again">
          You see the new stream, with id {String(data.stream.id)}. It has none of the earlier records.
        </Notice>
      )}
      {shown?.state === StreamState.READ_ONLY && (
        <Notice tone="bad" title="This stream accepts no appends, because its data is corrupt">
          Unless another node has an intact copy, stop the node and run <code>tailrace repair</code> on its data folder.
        </Notice>
      )}
      <Loaded query={query}>{(live) => live && <Contents key={String(live.stream.id)} {...live} />}</Loaded>
    </Page>
  );
}

async function load(name: string, previous: Live | undefined, call: RequestOptions): Promise<Live | undefined> {
  const { stream } = await api.streams.getStream({ name }, call);
  return stream && { stream, samples: sample([stream], previous?.samples) };
}

function Contents({ stream, samples }: Live): VNode {
  const may = useMay();
  const { name } = stream;
  const records = { tab: "", text: "Records", component: StreamRecords };
  const readers = [
    { tab: "consumers", text: "Consumers", component: StreamConsumers },
    { tab: "subscriptions", text: "Subscriptions", component: SubscriptionList },
  ];
  const tabs = [
    records,
    ...(stream.snapshot ? [{ tab: "snapshot", text: "Snapshot", component: StreamSnapshot }] : []),
    ...(may("read", name) ? readers : []),
    { tab: "settings", text: "Settings", component: StreamSettings },
  ];
  const asked = useStore(route).params.get("tab");
  const current = tabs.find(({ tab }) => tab === asked) ?? records;
  return (
    <>
      <Figures
        facts={{
          Records: formatCount(recordCount(stream)),
          Rate: <Rate sample={samples.get(stream.id)} />,
          Size: formatBytes(Number(totalBytesOf(stream))),
          "On disk": stream.archive && formatBytes(Number(stream.storedBytes)),
          Archived: stream.archive && formatBytes(Number(stream.archive.bytes)),
          "Last append": <Time at={stream.lastAppendTime} isRelative />,
          Expires: <Expiry stream={stream} />,
          Replicas: stream.replicas && <Replicas stream={stream} />,
        }}
      />
      <Tabs
        label="Stream"
        tabs={tabs.map(({ tab, text }) => ({
          text,
          href: href("streams", name, { tab }),
          isCurrent: tab === current.tab,
        }))}
      />
      <current.component stream={stream} />
    </>
  );
}

/** GetStream fails for an unavailable stream, but ListStreams tells where its replicas are. */
function Unavailable({ name, why }: { readonly name: string; readonly why: string }): VNode {
  const { data } = useQuery((call) => api.streams.listStreams({ prefix: name, pageSize: 1 }, call), [name]);
  const voters = data?.streams.find((stream) => stream.name === name)?.replicas?.voters ?? [];
  return (
    <Absent name={name} icon={CloudOff} title="This stream is unavailable">
      <p>{why}.</p>
      {voters.length > 0 && (
        <p>
          Its replicas are on {voters.join(", ")}. <a href={href("cluster")}>See the cluster</a>
        </p>
      )}
      <p>The console keeps trying.</p>
    </Absent>
  );
}

interface AbsentProps {
  readonly name: string;
  readonly icon: LucideIcon;
  readonly title: string;
  readonly children: ComponentChildren;
}

function Absent({ name, ...empty }: AbsentProps): VNode {
  return (
    <Page title={name} trail={trailTo(name)}>
      <Card isFlush>
        <Empty {...empty} />
      </Card>
    </Page>
  );
}
