/**
 * Asks the node why a call would be allowed or denied. The question is in the URL.
 * @module
 */
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { administratorRole } from "../../certs/identity.ts";
import { withoutTokenSecrets } from "../../model/token-secrets.ts";
import { api } from "../core/api.ts";
import { refresh, useQuery } from "../core/query.ts";
import { href, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Button } from "../ui/button.tsx";
import { Field } from "../ui/field.tsx";
import { Card } from "../ui/layout.tsx";
import { Loaded, Notice } from "../ui/notice.tsx";
import { isOnCluster, itemsIn, operations } from "./operations.tsx";
import { type LoadedPolicy, RuleTable, WithPolicy } from "./policy.tsx";

type Question = Readonly<Record<"subject" | "operation" | "stream" | "roles" | "serial" | "claims" | "scoped", string>>;

export function CheckAccess(): VNode {
  return <WithPolicy>{(policy) => <Check policy={policy} />}</WithPolicy>;
}

function Check({ policy }: { readonly policy: LoadedPolicy }): VNode {
  const { params } = useStore(route);
  const asked = questionIn(params);
  const { subject, operation, stream, roles, serial } = asked;
  const jwt = { claims: claimsIn(asked.claims), scoped: asked.scoped !== "" };
  const query = useQuery(
    async (call) => {
      if (subject === "") return undefined;
      const check = (roles: string[]) =>
        api.access.checkAccess({ subject, operation, stream, roles, serialNumber: serial, ...jwt }, call);
      const answer = await check(itemsIn(roles));
      // The node doesn't have the certificate, so it knows only the roles in the question.
      const isInDoubt = !answer.allowed && subject.startsWith("cert:");
      return {
        ...answer,
        allowsAdministrator: isInDoubt && (await check([...itemsIn(roles), administratorRole])).allowed,
      };
    },
    [String(params), policy.version],
  );
  // The index of a rule means nothing in another version of the policy.
  const isSameVersion = query.data?.policyVersion === policy.version;
  return (
    <>
      <Card title="Check access" description="Ask whether the policy allows a call, and why. The call is not made.">
        <QuestionForm asked={asked} />
        <div class="access-answer" role="status">
          {subject !== "" && (
            <Loaded query={query}>
              {(answer) =>
                answer?.allowsAdministrator ? (
                  <Notice tone="bad" title={`Denied, unless the certificate has the role ${administratorRole}`}>
                    {answer.why}. An administrator's certificate needs no rule: to check one, enter that role above.
                  </Notice>
                ) : (
                  <Notice tone={answer?.allowed ? "good" : "bad"} title={answer?.allowed ? "Allowed" : "Denied"}>
                    {answer?.why}.
                  </Notice>
                )
              }
            </Loaded>
          )}
        </div>
      </Card>
      {policy.rules.length > 0 && (
        <Card title="Rules" isFlush>
          <RuleTable rules={policy.rules} marked={isSameVersion ? query.data?.rule : undefined} />
        </Card>
      )}
    </>
  );
}

function questionIn(params: URLSearchParams): Question {
  const text = (name: keyof Question) => params.get(name) ?? "";
  return {
    subject: text("subject"),
    operation: text("operation") || "view",
    stream: text("stream"),
    roles: text("roles"),
    serial: text("serial"),
    claims: text("claims"),
    scoped: text("scoped"),
  };
}

function claimsIn(text: string): { name: string; value: string }[] {
  return [...text.matchAll(/([^\s,=]+)\s*=([^,]*)/g)].map(([, name = "", value = ""]) => ({
    name,
    value: value.trim(),
  }));
}

function QuestionForm({ asked }: { readonly asked: Question }): VNode {
  const [typed, setTyped] = useState(asked);
  useEffect(() => setTyped(asked), Object.values(asked));
  const input = (name: keyof Question) => ({
    value: typed[name],
    onChange: (value: string) => setTyped((before) => ({ ...before, [name]: value })),
  });
  const hasStream = !isOnCluster(typed.operation);
  function submit(event: Event): void {
    event.preventDefault();
    // A pasted access token stands for its subject. No secret may reach the browser's history.
    const subject = typed.subject.trim().replace(/^(?:token:)?tailrace_([0-9a-f]+)_.*/, "token:$1");
    const fields = Object.entries({ ...typed, subject, stream: hasStream ? typed.stream : "" });
    const params = Object.fromEntries(fields.map(([name, text]) => [name, withoutTokenSecrets(text.trim())]));
    const to = href("access", "check", params);
    if (to === location.hash) refresh();
    else navigate(to);
  }
  const options = Object.fromEntries(operations.map((operation) => [operation, operation]));
  return (
    <form class="access-question" onSubmit={submit}>
      <Field
        label="Subject"
        required
        hint="cert:NAME, jwt:ISSUER:SUBJECT, token:ID or anonymous"
        {...input("subject")}
      />
      <Field label="Operation" options={options} {...input("operation")} />
      {hasStream && <Field label="Stream" required placeholder="orders/eu" {...input("stream")} />}
      <Field label="Roles in the credential" hint="Optional. Separate them with commas." {...input("roles")} />
      <Field label="Serial number" hint="Optional. The policy can block one certificate." {...input("serial")} />
      {typed.subject.trim().startsWith("jwt:") && (
        <>
          <Field label="Claims" hint="Optional. Such as org_id=acme, plan=free" {...input("claims")} />
          <Field label="Scope" options={{ "": "None", yes: "Includes the call" }} {...input("scoped")} />
        </>
      )}
      <Button type="submit" kind="primary">
        Check
      </Button>
    </form>
  );
}
