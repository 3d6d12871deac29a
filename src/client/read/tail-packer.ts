import type { ErrorDetail } from "../../wire/gen/tailrace/v1/error_pb.ts";

/** Packs streams into as few `Tail` calls as the nodes allow. */
export class TailPacker {
  /** The default of `tail_max_streams`, until a node reports a lower limit. */
  streamsMax = 100;

  /** Returns the streams of each call. A call can have each name only once. */
  pack<T extends { readonly stream: string }>(streams: Iterable<T>): T[][] {
    const calls: Map<string, T>[] = [];
    for (const each of streams) {
      const call = calls.find((call) => call.size < this.streamsMax && !call.has(each.stream));
      if (call) call.set(each.stream, each);
      else calls.push(new Map([[each.stream, each]]));
    }
    return calls.map((call) => [...call.values()]);
  }

  /** Adopts a node's limit if the call was rejected for having too many streams. Returns whether it was. */
  adoptLimit(call: readonly unknown[], { limit }: Partial<ErrorDetail> = {}): boolean {
    if (limit?.name !== "tail_max_streams" || call.length <= limit.value) return false;
    this.streamsMax = Number(limit.value);
    return true;
  }
}
