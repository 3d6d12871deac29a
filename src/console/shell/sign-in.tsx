import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { useAction } from "../core/action.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { Field } from "../ui/field.tsx";
import { Card, Page } from "../ui/layout.tsx";
import { ErrorNotice } from "../ui/notice.tsx";
import { sessionError, signIn } from "./session.ts";

export function SignIn(): VNode {
  const [token, setToken] = useState("");
  const action = useAction();
  const rejection = useStore(sessionError);
  function submit(event: Event): void {
    event.preventDefault();
    void action.run((call) => signIn(token.trim(), call));
  }
  return (
    <Page title="Sign in">
      <Card>
        <form class="stack" onSubmit={submit}>
          <Field label="Token" isSecret required value={token} onChange={setToken} />
          <ErrorNotice error={action.error ?? rejection} />
          <Button type="submit" kind="primary">
            Sign in
          </Button>
        </form>
      </Card>
    </Page>
  );
}
