/**
 * The guide of an empty node: how to append a record, and that record as it arrives.
 * @module
 */
import { Radio } from "lucide-preact";
import type { ComponentChildren, VNode } from "preact";
import { useState } from "preact/hooks";
import { isSystemName } from "../../model/stream-name.ts";
import type { Permission } from "../../wire/gen/tailrace/v1/access_pb.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { api, nodeUrl } from "../core/api.ts";
import { caller, type May } from "../core/caller.ts";
import { type RequestOptions, useQuery } from "../core/query.ts";
import { href } from "../core/route.ts";
import { useStore } from "../core/store.ts";
import { Preview } from "../records/preview.tsx";
import { Checkbox } from "../ui/field.tsx";
import { Card } from "../ui/layout.tsx";
import { Empty, Loaded } from "../ui/notice.tsx";
import { Table } from "../ui/table.tsx";
import { CodeBlock } from "../ui/values.tsx";
import { curlCommand, grpcurlCommand, type Target, typeScriptProgram } from "./first-commands.ts";
import { recordCount } from "./stream-values.tsx";

const arrivalEveryMs = 500;
const watchedStreamsMax = 10;
const shownRecordsMax = 5;

/** A name that the caller may create, append to and view. Undefined if there is none. */
export function firstStreamName(permissions: readonly Permission[], may: May): string | undefined {
  const names = permissions.flatMap(({ streams }) => streams).map((pattern) => pattern.replace("*", "greetings"));
  return names.find(
    (name) => !isSystemName(name) && may("create", name) && may("contribute", name) && may("view", name),
  );
}

export function FirstRecord({ name }: { readonly name: string }): VNode {
  const { subject = "anonymous", acceptsCertificates = false } = useStore(caller) ?? {};
  const { protocol, pathname } = new URL(nodeUrl);
  const isSecure = protocol === "https:";
  const [hasOwnAuthority, setOwnAuthority] = useState(isSecure && acceptsCertificates);
  const credential = subject === "anonymous" ? "none" : subject.startsWith("cert:") ? "certificate" : "token";
  const target: Target = { url: nodeUrl, stream: name, credential, hasOwnAuthority };
  return (
    <div class="streams-guide">
      <Card title="Append your first record" description="Run one of these. The first append creates the stream.">
        {credential === "token" && (
          <p>
            First put your token in the variable <code>TAILRACE_TOKEN</code>.
          </p>
        )}
        {credential === "certificate" && (
          <p>
            <code>client.crt</code> and <code>client.key</code> are your certificate and its key.
          </p>
        )}
        {isSecure && (
          <Checkbox checked={hasOwnAuthority} onChange={setOwnAuthority}>
            The node's certificate is signed by my own authority, <code>ca.crt</code>
          </Checkbox>
        )}
        <Example title="curl" text={curlCommand(target)} />
        <Example title="TypeScript" text={typeScriptProgram(target)}>
          Needs the package tailrace. Runs on Node, Bun and Deno.
        </Example>
        <Example title="grpcurl" text={grpcurlCommand(target)}>
          {pathname === "/"
            ? "The value is in Base64."
            : "gRPC has no path prefixes. If this address doesn't serve it, use the node's own."}
        </Example>
      </Card>
      <Arrivals />
    </div>
  );
}

function Example(props: {
  readonly title: string;
  readonly text: string;
  readonly children?: ComponentChildren;
}): VNode {
  return (
    <figure class="streams-example" aria-label={props.title}>
      <figcaption>
        <strong>{props.title}</strong> <small class="muted">{props.children}</small>
      </figcaption>
      <CodeBlock text={props.text} label={`the example for ${props.title}`} />
    </figure>
  );
}

interface Arrived {
  readonly stream: Stream;
  readonly batches: readonly Batch[];
}

function Arrivals(): VNode {
  const query = useQuery<Arrived | null>(loadArrived, [], { everyMs: arrivalEveryMs });
  const name = query.data?.stream.name;
  return (
    <div aria-live="polite">
      <Card
        {...(name && { title: "Your record has arrived" })}
        description={<a href={href("streams", name)}>Open the stream {name}</a>}
        isFlush
      >
        <Loaded query={query}>
          {(arrived) =>
            arrived === null ? (
              <Empty icon={Radio} title="Waiting for the first record">
                <p>It appears here as soon as the node has stored it.</p>
              </Empty>
            ) : (
              <Table
                label="First records"
                rows={arrived.batches.flatMap(({ records, startOffset }) =>
                  records.map(({ value }, at) => ({ value, offset: String(startOffset + BigInt(at)) })),
                )}
                keyOf={({ offset }) => offset}
                columns={[
                  { title: "Offset", kind: "number", cell: ({ offset }) => offset },
                  { title: "Value", kind: "main", cell: ({ value }) => <Preview bytes={value} /> },
                ]}
              />
            )
          }
        </Loaded>
      </Card>
    </div>
  );
}

/** The last records of a stream that has some. The user may have changed the name in the command. */
async function loadArrived(call: RequestOptions, previous: Arrived | null | undefined): Promise<Arrived | null> {
  const { streams } = await api.streams.listStreams({ pageSize: watchedStreamsMax }, call);
  const filled = streams.filter((each) => recordCount(each) > 0n);
  const stream = filled.find(({ id }) => id === previous?.stream.id) ?? filled[0];
  if (stream === undefined) return null;
  // A read renews an idle lifetime, so it is repeated only for new records.
  if (previous?.stream.id === stream.id && previous.stream.highWatermark === stream.highWatermark) return previous;
  const at = { case: "beforeEnd", value: BigInt(shownRecordsMax) } as const;
  const { batches } = await api.log.read({ stream: stream.name, start: { at }, maxRecords: shownRecordsMax }, call);
  return { stream, batches };
}
