import type { VNode } from "preact";
import { formatCount } from "../../base/units.ts";
import type { Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { href } from "../core/route.ts";

export function groupHref({ stream, name }: Group): string {
  return href("consumers", stream, { group: name });
}

/** Leads to the records of the stream from this offset on. */
export function OffsetLink({ stream, offset }: { readonly stream: string; readonly offset: bigint }): VNode {
  return <a href={href("streams", stream, { offset })}>{formatCount(offset)}</a>;
}
