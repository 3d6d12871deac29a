import type { VNode } from "preact";
import { route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Page } from "../ui/layout.tsx";
import { SubscriptionList } from "./subscription-list.tsx";
import { SubscriptionPage } from "./subscription-page.tsx";

/** Serves `#/subscriptions` and `#/subscriptions/NAME`. */
export function SubscriptionsView(): VNode {
  const { name } = useStore(route);
  if (name !== "") return <SubscriptionPage name={name} />;
  return (
    <Page title="Subscriptions">
      <SubscriptionList />
    </Page>
  );
}
