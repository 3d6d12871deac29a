/**
 * The quotas, and their usage. A caller without `observe` sees its own prefixes.
 * @module
 */

import { Gauge } from "lucide-preact";
import type { VNode } from "preact";
import { formatBytes, formatCount, formatDuration } from "../../base/units.ts";
import type { QuotaUsage } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { lookUpUsage } from "../../wire/quota-lookup.ts";
import { api } from "../core/api.ts";
import { caller, useMay } from "../core/caller.ts";
import { type RequestOptions, useQuery } from "../core/query.ts";
import { hrefWith, navigate, route } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { SearchField } from "../ui/field.tsx";
import { Card, Page } from "../ui/layout.tsx";
import { Empty, Loaded } from "../ui/notice.tsx";
import { Table } from "../ui/table.tsx";
import { Badge, None } from "../ui/values.tsx";

/** Each load asks all nodes. */
const everyMs = 5_000;
const shownMax = 50;
const warningShare = 0.8;

export function QuotasView(): VNode {
  const seesAll = useMay()("observe");
  return (
    <Page title="Quotas">
      {seesAll && <Limits />}
      <Usage seesAll={seesAll} />
    </Page>
  );
}

function Limits(): VNode {
  const query = useQuery((call) => api.streams.listQuotas({}, call), [], { everyMs });
  const limit = (value: bigint, format: (value: number) => string) => (value > 0n ? format(Number(value)) : <None />);
  const time = (seconds: number) => formatDuration(seconds * 1000);
  return (
    <Card
      title="Limits"
      description="With a variable, each of its values has these limits. With {name}, each stream has them."
      isFlush
    >
      <Loaded query={query}>
        {({ quotas }) =>
          quotas.length === 0 ? (
            <Empty icon={Gauge} title="No prefix has a quota">
              <code>{"tailrace quotas set 'users/{sub}/' --streams 100 --bytes 50MB"}</code>
            </Empty>
          ) : (
            <Table
              label="Limits"
              rows={quotas}
              keyOf={({ prefix }) => prefix}
              columns={[
                { title: "Prefix", kind: "main", cell: ({ prefix }) => <a href={hrefWith({ q: prefix })}>{prefix}</a> },
                { title: "Streams", kind: "number", cell: (quota) => limit(quota.maxStreams, formatCount) },
                { title: "Stored", kind: "number", cell: (quota) => limit(quota.maxBytes, formatBytes) },
                {
                  title: "Lifetime",
                  kind: "number",
                  isOptional: true,
                  cell: (quota) => limit(quota.maxLifetimeS, time),
                },
                {
                  title: "Retention age",
                  kind: "number",
                  isOptional: true,
                  cell: (quota) => limit(quota.maxRetentionAgeS, time),
                },
                {
                  title: "Retention size",
                  kind: "number",
                  isOptional: true,
                  cell: (quota) => limit(quota.maxRetentionBytes, formatBytes),
                },
              ]}
            />
          )
        }
      </Loaded>
    </Card>
  );
}

function Usage({ seesAll }: { readonly seesAll: boolean }): VNode {
  const prefix = useStore(route).params.get("q") ?? "";
  const permissions = useStore(caller)?.permissions ?? [];
  const load = async (call: RequestOptions): Promise<{ usage: QuotaUsage[] }> => {
    const ofQuota = seesAll && (await api.streams.listQuotaUsage({ quota: prefix, limit: shownMax }, call));
    return ofQuota && (ofQuota.total > 0 || prefix.includes("{"))
      ? ofQuota
      : { usage: await lookUpUsage(prefix, permissions, (each) => api.streams.getQuotaUsage({ prefix: each }, call)) };
  };
  const query = useQuery(load, [prefix, seesAll], { everyMs });
  const find = (q: string) => navigate(hrefWith({ q }), { replace: true });
  return (
    <Card
      title="Usage"
      description={`Up to ${shownMax} prefixes, the largest first.`}
      isFlush
      actions={<SearchField label="Look up a prefix" value={prefix} onChange={find} />}
    >
      <Loaded query={query}>
        {({ usage }) =>
          usage.length === 0 ? (
            <Empty icon={Gauge} title="No usage to show">
              <p>Enter a whole prefix that has a quota and whose streams you may view, such as users/alice/.</p>
            </Empty>
          ) : (
            <Table
              label="Usage"
              rows={usage}
              keyOf={(row) => `${row.prefix} ${row.quota?.prefix}`}
              columns={[
                {
                  title: "Prefix",
                  kind: "main",
                  cell: (row) => <a href={hrefWith({ q: row.prefix })}>{row.prefix}</a>,
                },
                { title: "Quota", isOptional: true, cell: ({ quota }) => quota?.prefix },
                {
                  title: "Streams",
                  kind: "number",
                  isOptional: true,
                  cell: (row) => share(formatCount, row.streams, row.quota?.maxStreams),
                },
                {
                  title: "Stored",
                  kind: "number",
                  cell: (row) => share(formatBytes, row.storedBytes, row.quota?.maxBytes),
                },
              ]}
            />
          )
        }
      </Loaded>
    </Card>
  );
}

function share(format: (value: number) => string, used: bigint, max = 0n): VNode | string {
  if (max === 0n) return format(Number(used));
  const text = `${format(Number(used))} of ${format(Number(max))}`;
  return used < Number(max) * warningShare ? text : <Badge tone={used < max ? "warning" : "bad"}>{text}</Badge>;
}
