import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { formatBytes, formatCount } from "../../base/units.ts";
import type { Snapshot, Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { api } from "../core/api.ts";
import { useQuery } from "../core/query.ts";
import { hexOf } from "../records/bytes.ts";
import { ValueView } from "../records/value-view.tsx";
import { Button } from "../ui/button.tsx";
import { Card, Facts } from "../ui/layout.tsx";
import { Loaded } from "../ui/notice.tsx";
import { None, Time } from "../ui/values.tsx";

/** A newer snapshot is loaded only on request: it may be large, and the user may be reading the shown one. */
export function StreamSnapshot({ stream }: { readonly stream: Stream }): VNode {
  const { name, id: streamId, highWatermark } = stream;
  const [loads, setLoads] = useState(0);
  const query = useQuery((call) => api.streams.getSnapshot({ name, streamId }, call), [streamId, loads]);
  const isCurrent = versionOf(query.data?.snapshot) === versionOf(stream.snapshot);
  const reload = (query.error || (query.data && !isCurrent)) && (
    <Button isSmall onClick={() => setLoads(loads + 1)}>
      Load the latest
    </Button>
  );
  return (
    <Card title="Snapshot" description="The application's state after the records below the offset." actions={reload}>
      <Loaded query={query}>
        {({ snapshot, contentType, value }) =>
          snapshot === undefined ? (
            <p class="muted">This node has no snapshot of the stream.</p>
          ) : (
            <div class="stack" key={versionOf(snapshot)}>
              <Facts
                facts={{
                  Offset: formatCount(snapshot.offset),
                  "Later records": formatCount(Math.max(Number(highWatermark - snapshot.offset), 0)),
                  Size: formatBytes(value.length),
                  Saved: <Time at={snapshot.saved} />,
                  "Content type": contentType || <None />,
                }}
              />
              <ValueView bytes={value} noun="snapshot" fileName={`${name}-snapshot-${snapshot.offset}`} />
            </div>
          )
        }
      </Loaded>
    </Card>
  );
}

function versionOf(snapshot: Snapshot | undefined): string | undefined {
  return snapshot && `${snapshot.offset}/${hexOf(snapshot.hash)}`;
}
