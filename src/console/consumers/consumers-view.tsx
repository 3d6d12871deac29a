import { Lock } from "lucide-preact";
import type { VNode } from "preact";
import { useMay } from "../core/caller.ts";
import { href, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Card, Page } from "../ui/layout.tsx";
import { Empty } from "../ui/notice.tsx";
import { ConsumerLists } from "./consumer-lists.tsx";
import { GroupPage } from "./group-page.tsx";

/** Serves `#/consumers`, `#/consumers/STREAM` and `#/consumers/STREAM?group=NAME`. */
export function ConsumersView(): VNode {
  const { name: stream, params } = useStore(route);
  const group = params.get("group");
  const mayRead = useMay()("read", stream || undefined);
  if (stream && group && mayRead) return <GroupPage key={group} stream={stream} name={group} />;
  return (
    <Page title={stream || "Consumers"} {...(stream && { trail: [{ text: "Consumers", href: href("consumers") }] })}>
      {mayRead ? (
        <ConsumerLists stream={stream} />
      ) : (
        <Card isFlush>
          <Empty icon={Lock} title='The consumers of this stream need the permission "read"'>
            <a href={href("access")}>See what you may do</a>
          </Empty>
        </Card>
      )}
    </Page>
  );
}
