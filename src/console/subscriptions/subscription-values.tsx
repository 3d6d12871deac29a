/**
 * The parts that the list and the page of a subscription share.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { CloudOff } from "lucide-preact";
import type { VNode } from "preact";
import { type Subscription, SubscriptionState } from "../../wire/gen/tailrace/v1/push_pb.ts";
import type { Query } from "../core/query.ts";
import { Card } from "../ui/layout.tsx";
import { Empty, Loaded, type LoadedProps, type Tone } from "../ui/notice.tsx";
import { Badge } from "../ui/values.tsx";
import "./subscriptions.css";

const states: Partial<Record<SubscriptionState, readonly [text: string, tone: Tone]>> = {
  [SubscriptionState.ACTIVE]: ["Active", "good"],
  [SubscriptionState.RETRYING]: ["Retrying", "warning"],
  [SubscriptionState.BACKING_OFF]: ["Backing off", "bad"],
  [SubscriptionState.PAUSED]: ["Paused", "info"],
  [SubscriptionState.BLOCKED]: ["Blocked", "bad"],
};

export function StateBadge({ subscription }: { readonly subscription: Subscription }): VNode {
  // A newer node may lead the cluster, and report other states.
  const [text, tone] = states[subscription.state] ?? ["Unknown"];
  return <Badge tone={tone}>{text}</Badge>;
}

/** `Loaded` for the calls of PushService, which an older node doesn't have. */
export function LoadedPush<T>(props: LoadedProps<T>): VNode {
  if (!isUnsupported(props.query)) return <Loaded {...props} />;
  return (
    <Card isFlush>
      <Empty icon={CloudOff} title="A node is too old for subscriptions">
        <p>Upgrade all nodes of the cluster. This page goes on by itself.</p>
      </Empty>
    </Card>
  );
}

function isUnsupported({ error }: Query<unknown>): boolean {
  return error?.code === Code.Unimplemented;
}
