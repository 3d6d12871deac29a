import type { VNode } from "preact";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { ConsumerLists } from "./consumer-lists.tsx";

export function StreamConsumers({ stream }: { readonly stream: Stream }): VNode {
  return <ConsumerLists stream={stream.name} />;
}
