import { History, KeyRound, Pause, Pencil, Play, RotateCw, SearchX, Trash2 } from "lucide-preact";
import type { VNode } from "preact";
import { counted, formatCount } from "../../base/units.ts";
import { PushOrder, type Subscription, SubscriptionState } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { pushEventsName } from "../../wire/push-events.ts";
import { Lag, type LagHistory, LagLine, withLag } from "../consumers/lag.tsx";
import { OffsetLink } from "../consumers/links.tsx";
import { type Action, useAction } from "../core/action.ts";
import { api } from "../core/api.ts";
import { useIsAccessToken, useMay } from "../core/caller.ts";
import { liveMs, useQuery } from "../core/query.ts";
import { href } from "../core/route.ts";
import { Button } from "../ui/button.tsx";
import { Card, Facts, Figures, Page } from "../ui/layout.tsx";
import { Empty, ErrorNotice, Notice } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import { Badge, Time } from "../ui/values.tsx";
import { type ChangeProps, DeleteDialog, type Dialogs, ReplayDialog, RotateDialog, useDialogs } from "./dialogs.tsx";
import { SettingsDialog } from "./settings-dialog.tsx";
import { LoadedPush, StateBadge } from "./subscription-values.tsx";

interface Live {
  readonly subscription: Subscription;
  readonly history: LagHistory;
}

export function SubscriptionPage({ name }: { readonly name: string }): VNode {
  const query = useQuery<Live | undefined>(
    async (call, previous) => {
      const { subscription } = await api.push.getSubscription({ name }, call);
      return subscription && { subscription, history: withLag(previous?.history, subscription) };
    },
    [name],
    { everyMs: liveMs },
  );
  const may = useMay();
  const action = useAction();
  const dialogs = useDialogs();
  const shown = query.data?.subscription;
  return (
    <Page
      title={name}
      trail={[{ text: "Subscriptions", href: href("subscriptions") }]}
      badges={shown && <StateBadge subscription={shown} />}
      actions={
        shown && may("configure", shown.streams) && <Buttons subscription={shown} action={action} dialogs={dialogs} />
      }
    >
      <ErrorNotice error={action.error} />
      {query.error?.reason === "SUBSCRIPTION_NOT_FOUND" ? (
        <Card isFlush>
          <Empty icon={SearchX} title="There is no such subscription">
            <p>It was deleted, or you may not read all of its streams.</p>
          </Empty>
        </Card>
      ) : (
        <LoadedPush query={query}>{(live) => live && <Summary {...live} />}</LoadedPush>
      )}
      {dialogs.shown}
    </Page>
  );
}

interface ButtonsProps {
  readonly subscription: Subscription;
  readonly action: Action;
  readonly dialogs: Dialogs;
}

function Buttons({ subscription, action, dialogs }: ButtonsProps): VNode {
  const { name, state, nextAttempt } = subscription;
  const isPaused = state === SubscriptionState.PAUSED;
  const isAccessToken = useIsAccessToken();
  const run = (method: "pauseSubscription" | "resumeSubscription", done: string) => async () => {
    if (await action.run((call) => api.push[method]({ name }, call))) toast(`${done} ${name}`);
  };
  const open = (Dialog: (props: ChangeProps) => VNode) => () =>
    dialogs.open((props) => <Dialog {...props} subscription={subscription} />);
  return (
    <>
      {nextAttempt && (
        <Button icon={RotateCw} onClick={run("resumeSubscription", "Retrying")}>
          Retry now
        </Button>
      )}
      <Button
        icon={isPaused ? Play : Pause}
        onClick={isPaused ? run("resumeSubscription", "Resumed") : run("pauseSubscription", "Paused")}
      >
        {isPaused ? "Resume" : "Pause"}
      </Button>
      {!isAccessToken && (
        <Button icon={Pencil} onClick={open(SettingsDialog)}>
          Edit
        </Button>
      )}
      <Button icon={History} onClick={open(ReplayDialog)}>
        Replay
      </Button>
      {!isAccessToken && !subscription.pull && (
        <Button icon={KeyRound} onClick={open(RotateDialog)}>
          Rotate secret
        </Button>
      )}
      <Button icon={Trash2} onClick={open(DeleteDialog)}>
        Delete
      </Button>
    </>
  );
}

function Summary({ subscription, history }: Live): VNode {
  const { reason, state, lastError } = subscription;
  const figure = (count: number | bigint, meaning: string) => (
    <>
      {formatCount(count)}
      <small class="consumers-meaning">{meaning}</small>
    </>
  );
  return (
    <>
      {reason && <Notice tone={state === SubscriptionState.PAUSED ? "info" : "bad"}>{reason}</Notice>}
      <Figures
        facts={{
          Lag: (
            <>
              <Lag history={history} />
              <LagLine history={history} />
            </>
          ),
          ...(subscription.pull
            ? { Waiting: figure(subscription.waitingCalls, "calls of workers") }
            : { "In flight": figure(subscription.inFlight, "requests") }),
          Retrying: figure(subscription.retrying, "records that have failed"),
          Delayed: figure(subscription.delayed, "not due yet"),
          Deleted: figure(
            subscription.deleted,
            `${subscription.uncountedLosses > 0 ? "or more " : ""}gone before delivery`,
          ),
        }}
      />
      <div class="columns">
        <Card title="Deliveries">
          <Facts
            facts={{
              "Last success": <Time at={subscription.lastSuccess} isRelative />,
              "Next attempt": <Time at={subscription.nextAttempt} isRelative />,
              "Last error": lastError?.message ?? "none",
              "Failed at": lastError && <Time at={lastError.time} />,
              "Failed record": lastError?.stream ? (
                <>
                  offset <OffsetLink stream={lastError.stream} offset={lastError.offset} /> of {lastError.stream}
                </>
              ) : undefined,
              "Dead letters": <DeadLetters subscription={subscription} />,
            }}
          />
        </Card>
        <Card title="Settings">
          <Settings subscription={subscription} />
        </Card>
      </div>
    </>
  );
}

function DeadLetters({ subscription }: { readonly subscription: Subscription }): VNode {
  const { deadLetterStream: stream, deadLetterStreamHidden, deliveriesMax } = subscription;
  if (stream === "" && !deadLetterStreamHidden) return <>none: records are retried for ever</>;
  return (
    <>
      {deadLetterStreamHidden ? <Badge>Hidden</Badge> : <a href={href("streams", stream)}>{stream}</a>}, after{" "}
      {counted(deliveriesMax, "delivery", "deliveries")}
      {subscription.countUnavailable && ", counting every 502, 503 and 504"}
    </>
  );
}

function Settings({ subscription }: { readonly subscription: Subscription }): VNode {
  const { streams, pull, from, previousSecretUntil } = subscription;
  const streamsHref = streams.endsWith("*")
    ? href("streams", "", { prefix: streams.slice(0, -1) })
    : href("streams", streams);
  return (
    <Facts
      facts={{
        Streams: <a href={streamsHref}>{streams}</a>,
        Endpoint: pull ? "none: workers pull the records" : subscription.origin,
        Headers: pull ? undefined : subscription.headerNames.join(", ") || "none",
        Events: pushEventsName(subscription.events) ?? "records",
        Order: subscription.order === PushOrder.STREAM ? "by stream" : "by key",
        Batch: pull ? undefined : counted(subscription.batch, "record"),
        Concurrency: pull ? undefined : counted(subscription.concurrency, "request"),
        [pull ? "Lease" : "Timeout"]: `${subscription.timeoutMs / 1_000} s`,
        "Records from": from ? <Time at={from} /> : "the beginning",
        Owner: subscription.owner,
        Created: <Time at={subscription.created} />,
        "Previous secret ends": previousSecretUntil && <Time at={previousSecretUntil} isRelative />,
      }}
    />
  );
}
