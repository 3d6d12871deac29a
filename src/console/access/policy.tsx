/**
 * The access policy, as tables or as JSON.
 * @module
 */
import { ScrollText } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { api } from "../core/api.ts";
import { caller } from "../core/caller.ts";
import { useQuery } from "../core/query.ts";
import { hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Choice, SearchField } from "../ui/field.tsx";
import { Card } from "../ui/layout.tsx";
import { Empty, Loaded } from "../ui/notice.tsx";
import { Table } from "../ui/table.tsx";
import { Badge, CodeBlock } from "../ui/values.tsx";
import { OpenNode } from "./identity.tsx";
import { NameList, OperationList, StreamList } from "./operations.tsx";

/** Each load asks the cluster's leader, and a policy rarely changes. */
const policyEveryMs = 10_000;

/** The format of `AccessPolicy.json`, which the node has validated. */
interface PolicyJson {
  readonly blocked?: readonly string[];
  readonly roles: Readonly<Record<string, readonly string[]>>;
  readonly rules: readonly Omit<Rule, "index">[];
}

interface Rule {
  readonly index: number;
  readonly subject: string;
  readonly allow: readonly string[];
  readonly streams?: readonly string[];
  readonly requireScope?: true;
  readonly allowOverlap?: true;
}

export interface LoadedPolicy extends PolicyJson {
  readonly version: bigint;
  readonly json: string;
  readonly rules: readonly Rule[];
}

/** Shows its children once there is a policy, and says how to set the first one until then. */
export function WithPolicy({ children }: { readonly children: (policy: LoadedPolicy) => ComponentChildren }): VNode {
  const isOpen = useStore(caller)?.unrestricted;
  const query = useQuery<LoadedPolicy | "none">(
    async (call) => {
      const { policy } = await api.access.getPolicy({}, call);
      if (policy === undefined) return "none";
      const parsed: PolicyJson = JSON.parse(policy.json);
      const rules = parsed.rules.map((rule, index) => ({ ...rule, index }));
      return { ...parsed, rules, version: policy.version, json: policy.json };
    },
    [],
    { everyMs: policyEveryMs },
  );
  const absent = isOpen ? <OpenNode /> : <NoPolicy />;
  return <Loaded query={query}>{(policy) => (policy === "none" ? absent : children(policy))}</Loaded>;
}

function NoPolicy(): VNode {
  return (
    <Card isFlush>
      <Empty icon={ScrollText} title="There is no access policy yet">
        <p>Until there is one, only administrators and their tokens are served. The first rule creates it:</p>
        <CodeBlock label="the command" text="tailrace acl allow cert:app append,view 'orders/*'" />
      </Empty>
    </Card>
  );
}

export function Policy(): VNode {
  const { params } = useStore(route);
  const format = params.get("as") === "json" ? "json" : "";
  const search = params.get("q") ?? "";
  return (
    <WithPolicy>
      {(policy) => (
        <>
          <div class="row">
            <Choice
              label="Format"
              value={format}
              options={{ "": "Tables", json: "JSON" }}
              onChange={(as) => navigate(hrefWith({ as }))}
            />
            {format === "" && (
              <SearchField
                label="Filter the policy"
                value={search}
                onChange={(q) => navigate(hrefWith({ q }), { replace: true })}
              />
            )}
            <p class="muted push">
              Version {String(policy.version)}. Change it with <code>tailrace acl</code>.
            </p>
          </div>
          {format === "json" ? (
            <CodeBlock label="the policy" text={policy.json} />
          ) : (
            <PolicyTables policy={policy} search={search.trim().toLowerCase()} />
          )}
        </>
      )}
    </WithPolicy>
  );
}

function PolicyTables({ policy, search }: { readonly policy: LoadedPolicy; readonly search: string }): VNode {
  const matches = (...texts: readonly string[]) => texts.some((text) => text.toLowerCase().includes(search));
  const rules = policy.rules.filter(({ subject, allow, streams = [] }) => matches(subject, ...allow, ...streams));
  const roles = Object.entries(policy.roles).filter(([name, members]) => matches(`role:${name}`, ...members));
  const blocked = policy.blocked?.filter((entry) => matches(entry)) ?? [];
  const none = <p class="padded muted">{search === "" ? "None." : "None matches the filter."}</p>;
  return (
    <>
      <Card
        title="Rules"
        description="Everything is denied unless a rule allows it. Administrators need no rule."
        isFlush
      >
        {rules.length === 0 ? none : <RuleTable rules={rules} />}
      </Card>
      <div class="columns">
        <Card title="Roles" description="A credential can name further roles." isFlush>
          {roles.length === 0 ? (
            none
          ) : (
            <Table
              label="Roles"
              rows={roles}
              keyOf={([name]) => name}
              columns={[
                { title: "Role", cell: ([name]) => <code class="access-name">{name}</code> },
                { title: "Members", kind: "main", cell: ([, members]) => <NameList names={members} /> },
              ]}
            />
          )}
        </Card>
        <Card
          title="Blocked"
          description="These callers and their tokens are rejected regardless of the rules."
          isFlush
        >
          {blocked.length === 0 ? (
            none
          ) : (
            <Table
              label="Blocked"
              rows={blocked}
              keyOf={(entry) => entry}
              columns={[{ title: "Subject or certificate", kind: "main", cell: (entry) => <code>{entry}</code> }]}
            />
          )}
        </Card>
      </div>
    </>
  );
}

export interface RuleTableProps {
  readonly rules: readonly Rule[];
  /** Index of the rule that allows a checked call. */
  readonly marked?: number | undefined;
}

export function RuleTable({ rules, marked }: RuleTableProps): VNode {
  const number = ({ index }: Rule) =>
    index === marked ? <Badge tone="good">{index} ✓</Badge> : <span class="muted">{index}</span>;
  return (
    <div class="access-rules">
      <Table
        label="Rules"
        rows={rules}
        keyOf={({ index }) => index}
        isMarked={({ index }) => index === marked}
        columns={[
          { title: "Rule", cell: number },
          { title: "Subject", cell: subjectOf },
          { title: "May", cell: ({ allow }) => <OperationList allow={allow} /> },
          { title: "On", kind: "main", cell: ({ streams = [] }) => <StreamList streams={streams} /> },
        ]}
      />
    </div>
  );
}

function subjectOf({ subject, requireScope, allowOverlap }: Rule): VNode {
  return (
    <>
      <code class="access-name">{subject}</code>
      {requireScope && <div class="muted">only with a scope</div>}
      {allowOverlap && <div class="muted">may share with other rules' users</div>}
    </>
  );
}
