/**
 * The caller, and what it may do.
 * @module
 */
import { ShieldOff } from "lucide-preact";
import type { VNode } from "preact";
import type { GetCallerResponse } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { Card, Facts } from "../ui/layout.tsx";
import { Empty, Notice } from "../ui/notice.tsx";
import { Table } from "../ui/table.tsx";
import { CodeBlock, Time } from "../ui/values.tsx";
import { meanings, NameList, OperationList, operations, StreamList } from "./operations.tsx";

const credentials: Readonly<Record<string, string>> = {
  cert: "Client certificate. The browser presents it until you close the browser.",
  jwt: "JWT of an identity provider",
  token: "Access token",
};

export function Identity({ caller }: { readonly caller: GetCallerResponse }): VNode {
  const { subject, roles, expires, permissions, unrestricted } = caller;
  const rows = operations.flatMap((operation) => {
    const streams = permissions.find((each) => each.operation === operation)?.streams;
    return streams === undefined ? [] : [{ operation, streams }];
  });
  return (
    <>
      {unrestricted ? (
        <OpenNode />
      ) : (
        <Card title="Who you are">
          <Facts
            facts={{
              Subject: <code>{subject}</code>,
              Credential: credentials[subject.split(":")[0] ?? ""] ?? "None. You are not signed in.",
              Roles: roles.length === 0 ? undefined : <NameList names={roles} />,
              Expires: expires && <Time at={expires} isRelative />,
            }}
          />
        </Card>
      )}
      <Card title="What you may do" description="The console offers nothing else." isFlush>
        {rows.length === 0 ? (
          <Empty icon={ShieldOff} title="You have no permissions">
            <p>
              Ask an administrator to allow what you need, with <code>tailrace acl allow</code>. A node that has just
              started allows little until it has found a leader.
            </p>
          </Empty>
        ) : (
          <Table
            label="Your permissions"
            rows={rows}
            keyOf={({ operation }) => operation}
            columns={[
              { title: "Operation", cell: ({ operation }) => <OperationList allow={[operation]} /> },
              { title: "Allows you to", isOptional: true, cell: ({ operation }) => meanings[operation] },
              { title: "On", kind: "main", cell: ({ streams }) => <StreamList streams={streams} /> },
            ]}
          />
        )}
      </Card>
    </>
  );
}

const securing = `tailrace certs init
tailrace serve --tls-cert certs/server.crt --tls-key certs/server.key --client-ca certs/ca.crt`;

export function OpenNode(): VNode {
  return (
    <Card title="This node is open">
      <Notice tone="warning" title="Everyone who can reach this node may do everything">
        It doesn't authenticate its callers, and has no access policy.
      </Notice>
      <p>
        Before other machines can reach it, create certificates and restart it with them. Then you can sign in, write a
        policy and create tokens.
      </p>
      <CodeBlock label="the commands" text={securing} />
    </Card>
  );
}
