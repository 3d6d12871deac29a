/**
 * The forms PAYLOAD and STORED carry whole batches, which may hold trimmed records and replaced snapshots. Digests cover
 * those bytes, so a caller with `read` gets them. Other callers don't.
 *
 * Both nodes of a forwarded read apply this, because either may be older. Applying it twice changes nothing.
 * @module
 */
import { BatchKind } from "../../../model/batch.ts";
import { withoutTrimmed } from "../../../replica/partial-batch.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import type { ResponseForm } from "./requests.ts";

interface Reader {
  readonly api: ApiContext;
  readonly call: Call;
  readonly query: { readonly form: ResponseForm };
}

const nothing = new Uint8Array(0);

/** Whether the reader may get any batch of the stream unchanged. */
export function seesWholeBatches({ api, call, query }: Reader, { name }: ServedStream): boolean {
  return query.form === "records" || api.permissions.allows(call, "read", name);
}

/** Returns `slices` itself if the reader may see all their bytes. The requested records never change. */
export function shownBatches(
  reader: Reader,
  stream: ServedStream,
  slices: readonly BatchSlice[],
): readonly BatchSlice[] {
  if (slices.every(isPlain) || seesWholeBatches(reader, stream)) return slices;
  const { logStart, snapshotPointer } = stream;
  return slices.map((slice) => {
    const { batch, skip, take } = slice;
    if (batch.kind === BatchKind.records) {
      const trimmed = Math.min(skip, logStart - batch.baseOffset);
      return trimmed > 0 ? { batch: withoutTrimmed(batch, trimmed), skip: skip - trimmed, take } : slice;
    }
    const isGone =
      batch.kind === BatchKind.snapshot ? batch.index !== snapshotPointer?.index : batch.baseOffset < logStart;
    return isGone ? { ...slice, batch: { ...batch, header: nothing, payload: nothing, payloadBytes: 0 } } : slice;
  });
}

function isPlain({ batch, skip }: BatchSlice): boolean {
  return skip === 0 && batch.kind === BatchKind.records;
}
