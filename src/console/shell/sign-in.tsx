import { Code } from "@connectrpc/connect";
import { LogIn } from "lucide-preact";
import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useAction } from "../core/action.ts";
import { isSuspended } from "../core/caller.ts";
import { isRejection } from "../core/query.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { FormDialog } from "../ui/dialog.tsx";
import { Field } from "../ui/field.tsx";
import { Card, Page } from "../ui/layout.tsx";
import { ErrorNotice, Notice } from "../ui/notice.tsx";
import { CodeBlock } from "../ui/values.tsx";
import { checkedCaller, sessionEnd, sessionError, signIn, signOut } from "./session.ts";
import "./sign-in.css";

/** Whether the sign-in page takes the place of the view that the URL names. */
export function useNeedsSignIn(): boolean {
  const current = useStore(checkedCaller);
  const isRejected = isRejection(useStore(sessionError));
  const hasEnded = useStore(sessionEnd) !== undefined;
  const mayDoNothing =
    current?.subject === "anonymous" && current.permissions.length === 0 && !current.permissionsIncomplete;
  return useStore(isSuspended) || isRejected || hasEnded || mayDoNothing;
}

export function SignIn(): VNode {
  // A node doesn't tell a rejected caller which credentials it accepts.
  const acceptsCertificates = useStore(checkedCaller)?.acceptsCertificates ?? location.protocol === "https:";
  useLayoutEffect(() => {
    // A suspended view doesn't set its title again.
    const { title } = document;
    return () => {
      document.title = title;
    };
  }, []);
  return (
    <div class="sign-in">
      <Page title="Sign in">
        <Reason />
        <Card title="With a token" description="An access token of this cluster, or a JWT of your identity provider.">
          <TokenForm />
        </Card>
        {acceptsCertificates && <CertificateSteps />}
      </Page>
    </div>
  );
}

function Reason(): VNode | null {
  const current = useStore(checkedCaller);
  const error = useStore(sessionError);
  const end = useStore(sessionEnd);
  const action = useAction();
  const goOn = (text: string) => (
    <div class="row">
      <Button onClick={() => action.run(signOut)}>{text}</Button>
    </div>
  );
  // The node explains why it rejects a caller. A bare 403 is about the page's origin, or comes from a proxy.
  if (error?.code === Code.PermissionDenied && error.detail === undefined) {
    return (
      <Notice tone="bad" isAlert title={`The node or a proxy rejects all calls from ${location.origin}`}>
        A token won't help. Make the proxy forward the <code>Host</code> header, or start the node with{" "}
        <code>--cors-origins {location.origin}</code>. Then reload this page.
      </Notice>
    );
  }
  if (isRejection(error)) {
    return (
      <>
        <ErrorNotice error={action.error ?? error} />
        <p class="muted">
          Sign in with another token below. All nodes on {location.hostname} share one session cookie, so the browser
          may also have sent the token of another cluster.
        </p>
        {goOn("Forget the token and try again")}
      </>
    );
  }
  if (end === undefined) return null;
  return (
    <>
      <Notice tone="warning" isAlert title={end === "expired" ? "Your token has expired" : "Your session has ended"}>
        {end === "removed" && "You signed out in another tab, or the browser removed its cookies. "}
        Sign in to go on where you were.
      </Notice>
      <ErrorNotice error={action.error} />
      {current !== undefined && current.permissions.length > 0 && goOn("Go on without a token")}
    </>
  );
}

function TokenForm(): VNode {
  const [token, setToken] = useState("");
  const action = useAction();
  const form = useRef<HTMLFormElement>(null);
  useEffect(() => form.current?.querySelector("input")?.focus(), []);
  function submit(event: Event): void {
    event.preventDefault();
    void action.run((call) => signIn(token, call));
  }
  return (
    <form ref={form} class="stack" onSubmit={submit} aria-busy={action.isRunning}>
      <TokenField value={token} onChange={setToken} />
      <ErrorNotice error={action.error} />
      <div class="row">
        <Button type="submit" kind="primary">
          Sign in
        </Button>
      </div>
      <details>
        <summary>How to get a token</summary>
        <div class="stack">
          <p>Anyone with a certificate or a JWT can create a token with some of their permissions:</p>
          <CodeBlock
            label="the command"
            text="tailrace tokens create --allow read,observe --streams '*' --expires 8h"
          />
        </div>
      </details>
    </form>
  );
}

/** Offers the sign-in above a view, whose URL stays. */
export function SignInOffer(): VNode {
  return (
    <div class="sign-in-offer row">
      <p class="grow muted">You are not signed in, so you may not see everything.</p>
      <SignInButton />
    </div>
  );
}

export function SignInButton(): VNode {
  const [token, setToken] = useState<string>();
  return (
    <>
      <Button icon={LogIn} onClick={() => setToken("")}>
        Sign in with a token
      </Button>
      {token !== undefined && (
        <FormDialog
          title="Sign in with a token"
          submit="Sign in"
          onSubmit={(call) => signIn(token, call)}
          onClose={() => setToken(undefined)}
        >
          <p>Until you sign out, the console has only the permissions of the token.</p>
          <TokenField value={token} onChange={setToken} />
        </FormDialog>
      )}
    </>
  );
}

function TokenField(input: { readonly value: string; readonly onChange: (value: string) => void }): VNode {
  const hint = isSecureContext
    ? "The browser keeps it in a cookie that scripts can't read, until it expires or you sign out."
    : "This page doesn't use HTTPS. The token is sent unencrypted, and is forgotten when you reload the page.";
  return <Field label="Token" isSecret required placeholder="tailrace_… or eyJ…" hint={hint} {...input} />;
}

function CertificateSteps(): VNode {
  return (
    <Card
      title="With a certificate"
      description="The browser presents it when it connects, so there is nothing to type."
    >
      {location.protocol !== "https:" && (
        <Notice tone="info">A browser presents certificates only over HTTPS. Open the node by https://.</Notice>
      )}
      <ol class="stack">
        <li>
          Put your certificate and its key into one file:
          <CodeBlock
            label="the openssl command"
            text="openssl pkcs12 -export -in certs/client-admin.crt -inkey certs/client-admin.key -out admin.p12"
          />
        </li>
        <li>
          Import <code>admin.p12</code> in the browser's settings, under "Certificates". On macOS and Windows, open the
          file instead.
        </li>
        <li>Restart the browser, open this page, and choose the certificate when the browser asks.</li>
      </ol>
    </Card>
  );
}
