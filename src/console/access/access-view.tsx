import { Compass, LogOut } from "lucide-preact";
import type { VNode } from "preact";
import type { GetCallerResponse } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { useAction } from "../core/action.ts";
import { caller, useIsAccessToken, useMay } from "../core/caller.ts";
import { href, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { hasToken, signOut } from "../shell/session.ts";
import { SignInButton } from "../shell/sign-in.tsx";
import { Button } from "../ui/button.tsx";
import { Card, Page, Tabs } from "../ui/layout.tsx";
import { Empty } from "../ui/notice.tsx";
import { toast } from "../ui/toast.tsx";
import { CheckAccess } from "./check-access.tsx";
import { Identity } from "./identity.tsx";
import { Policy } from "./policy.tsx";
import { Tokens } from "./tokens.tsx";
import "./access.css";

export function AccessView(): VNode | null {
  const { name } = useStore(route);
  const current = useStore(caller);
  const mayAdminister = useMay()("administer");
  const isAccessToken = useIsAccessToken();
  if (current === undefined) return null;
  const hasTokens = current.subject !== "anonymous" && (mayAdminister || !isAccessToken);
  const tabs = [
    { tab: "", text: "You", isOffered: true, content: <Identity caller={current} /> },
    { tab: "tokens", text: "Tokens", isOffered: hasTokens, content: <Tokens caller={current} /> },
    { tab: "policy", text: "Policy", isOffered: mayAdminister, content: <Policy /> },
    { tab: "check", text: "Check access", isOffered: mayAdminister, content: <CheckAccess /> },
  ].filter(({ isOffered }) => isOffered);
  return (
    <Page title="Access" actions={<SessionButton caller={current} />}>
      <Tabs
        label="Access"
        tabs={tabs.map(({ tab, text }) => ({ text, href: href("access", tab), isCurrent: tab === name }))}
      />
      {tabs.find(({ tab }) => tab === name)?.content ?? (
        <Card isFlush>
          <Empty icon={Compass} title="This page doesn't exist, or needs a permission that you lack">
            <a href={href("access")}>See what you may do</a>
          </Empty>
        </Card>
      )}
    </Page>
  );
}

function SessionButton({ caller: current }: { readonly caller: GetCallerResponse }): VNode | null {
  const action = useAction();
  if (hasToken(current)) {
    const leave = () => action.run((call) => signOut(call).catch((error: Error) => toast(error.message)));
    return (
      <Button icon={LogOut} onClick={leave}>
        Sign out
      </Button>
    );
  }
  return current.acceptsTokens ? <SignInButton /> : null;
}
