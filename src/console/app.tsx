import { Compass, Gauge, KeyRound, Layers, type LucideIcon, Network, Users, Webhook } from "lucide-preact";
import type { ComponentChildren, FunctionComponent, VNode } from "preact";
import { useErrorBoundary } from "preact/hooks";
import { AccessView } from "./access/access-view.tsx";
import { ClusterView } from "./cluster/cluster-view.tsx";
import { ConsumersView } from "./consumers/consumers-view.tsx";
import { caller, isSuspended, type Operation, useMay } from "./core/caller.ts";
import { href, route } from "./core/route.ts";
import { useStore } from "./core/store.ts";
import { QuotasView } from "./quotas/quotas-view.tsx";
import { Frame } from "./shell/frame.tsx";
import { sessionError } from "./shell/session.ts";
import { SignIn, SignInOffer, useNeedsSignIn } from "./shell/sign-in.tsx";
import { StreamsView } from "./streams/streams-view.tsx";
import { SubscriptionsView } from "./subscriptions/subscriptions-view.tsx";
import { Card, Page } from "./ui/layout.tsx";
import { Empty, Loaded, Notice } from "./ui/notice.tsx";

interface View {
  readonly view: string;
  readonly title: string;
  readonly icon: LucideIcon;
  /** The view is offered only to callers who may perform this operation. */
  readonly needs?: Operation;
  readonly component: FunctionComponent;
}

const views: readonly View[] = [
  { view: "streams", title: "Streams", icon: Layers, component: StreamsView },
  { view: "consumers", title: "Consumers", icon: Users, needs: "read", component: ConsumersView },
  { view: "subscriptions", title: "Subscriptions", icon: Webhook, needs: "read", component: SubscriptionsView },
  { view: "cluster", title: "Cluster", icon: Network, needs: "observe", component: ClusterView },
  { view: "quotas", title: "Quotas", icon: Gauge, component: QuotasView },
  { view: "access", title: "Access", icon: KeyRound, component: AccessView },
];

export function App(): VNode {
  const { view, name } = useStore(route);
  const signedIn = useStore(caller);
  const error = useStore(sessionError);
  const may = useMay();
  const needsSignIn = useNeedsSignIn();
  const isHidden = useStore(isSuspended);
  if (signedIn === undefined && !needsSignIn) {
    return (
      <Frame links={[]}>
        <Page title="Connecting">
          <Loaded query={{ data: undefined, error }}>{() => null}</Loaded>
        </Page>
      </Frame>
    );
  }
  const offered = views.filter(({ needs }) => needs === undefined || may(needs));
  const chosen = offered.find((each) => each.view === view);
  const isWaiting = signedIn?.permissionsIncomplete && chosen?.needs !== "observe";
  const Content = isWaiting ? Waiting : (chosen?.component ?? NoView);
  // The key drops all that an earlier caller has loaded or typed.
  return (
    <Frame links={needsSignIn ? [] : offered}>
      {needsSignIn && <SignIn />}
      {signedIn && (!needsSignIn || isHidden) && (
        <div key={`${signedIn.subject} ${view}/${name}`} hidden={isHidden}>
          {signedIn.subject === "anonymous" && signedIn.acceptsTokens && view !== "access" && <SignInOffer />}
          <Boundary>
            <Content />
          </Boundary>
        </div>
      )}
    </Frame>
  );
}

function Waiting(): VNode {
  return (
    <Page title="Waiting for the cluster">
      <Notice tone="warning" title="This node has not caught up with a leader since it started">
        It can't tell yet what you may do. If this lasts, the cluster may lack a majority. The console goes on by
        itself. {useMay()("observe") && <a href={href("cluster")}>See the state of the cluster</a>}
      </Notice>
    </Page>
  );
}

function NoView(): VNode {
  const { view } = useStore(route);
  const { title = "Not found", needs } = views.find((each) => each.view === view) ?? {};
  return (
    <Page title={title}>
      <Card isFlush>
        <Empty icon={Compass} title={needs ? `This view needs the permission "${needs}"` : "There is no such view"}>
          {needs ? <a href={href("access")}>See what you may do</a> : <a href={href("streams")}>Go to the streams</a>}
        </Empty>
      </Card>
    </Page>
  );
}

/** Keeps the navigation alive if a view throws. */
function Boundary({ children }: { readonly children: ComponentChildren }): ComponentChildren {
  const [error] = useErrorBoundary(console.error);
  if (!error) return children;
  return (
    <Page title="Error">
      <Notice tone="bad" isAlert title={`Cannot show this view because of a bug: ${error}`}>
        Reload the page. If it happens again, please report it.
      </Notice>
    </Page>
  );
}
