import type { VNode } from "preact";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { Card } from "../ui/layout.tsx";

export function StreamRecords({ stream }: { readonly stream: Stream }): VNode {
  return <Card>{stream.name}</Card>;
}
