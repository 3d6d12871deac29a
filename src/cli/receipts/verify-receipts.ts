/**
 * `tailrace verify STREAM --receipt FILE`: compares receipts of appends with what a node has stored.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { formatCount, hex } from "../../base/units.ts";
import type { TailraceClient } from "../../client/index.ts";
import { Form, PositionSchema, TailEndReason } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { standardOutput } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { DigestChain } from "./digest-chain.ts";
import { type Receipt, readReceipts } from "./receipts.ts";

export interface VerifyReceiptsOptions extends ClientOptions {
  readonly receipt: string;
  /** Earlier records are not recomputed. */
  readonly from?: number | undefined;
  readonly quiet?: boolean;
}

/** The result for one receipt. */
interface Verdict {
  readonly receipt: Receipt;
  readonly isProven: boolean;
  readonly what: string;
}

/** A stream as the node describes it. */
interface Served {
  readonly id: number;
  readonly logStart: number;
  readonly highWatermark: number;
  readonly nextIndex: number;
}

/** Where a read of the stream with this id begins. */
interface Start {
  readonly id: number;
  readonly offset: number;
}

/** Runs the command. Resolves with the exit code, which is 0 if all receipts are proven. */
export async function verifyReceipts(stream: string, options: VerifyReceiptsOptions): Promise<number> {
  const receipts = readReceipts(options.receipt);
  exitOnSignals();
  const verdicts = await withCluster(options.server, (client) => judge(client, stream, receipts, options.from ?? 0));
  await printVerdicts(stream, verdicts, options);
  return verdicts.every(({ isProven }) => isProven) ? exitCodes.ok : exitCodes.failed;
}

async function judge(
  client: TailraceClient,
  stream: string,
  receipts: readonly Receipt[],
  from: number,
): Promise<Verdict[]> {
  const served = await describe(client, stream);
  const verdicts: Verdict[] = [];
  const stored: Receipt[] = [];
  for (const receipt of receipts) {
    const isBefore = from > 0 && receipt.nextOffset <= from;
    const what =
      whyNotServed(stream, receipt, served) ?? (isBefore ? `its records are before --from ${from}` : undefined);
    if (what === undefined) stored.push(receipt);
    else verdicts.push({ receipt, isProven: false, what });
  }
  // The batch before `from` has the digest with which the recomputation starts.
  const start = { id: served.id, offset: Math.max(served.logStart, from - 1) };
  if (stored.length > 0) verdicts.push(...(await recompute(client, stream, start, stored)));
  return verdicts.sort((a, b) => a.receipt.index - b.receipt.index);
}

async function describe(client: TailraceClient, name: string): Promise<Served> {
  const { stream } = await client.streams.getStream({ name });
  if (!stream) throw new CommandError(`the node sent no description of stream ${name}`);
  return {
    id: toPosition(stream.id, "id"),
    logStart: toPosition(stream.logStart, "log_start"),
    highWatermark: toPosition(stream.highWatermark, "high_watermark"),
    nextIndex: toPosition(stream.nextIndex, "next_index"),
  };
}

/** Why a receipt's batch can't be read from the node; `undefined` if it can. */
function whyNotServed(stream: string, receipt: Receipt, served: Served): string | undefined {
  const { streamId, index, nextOffset } = receipt;
  if (streamId !== served.id) {
    return `the receipt is for the stream with id ${streamId}, but "${stream}" now has id ${served.id}`;
  }
  const missing = "acknowledged records are missing (in a cluster, this node may not have copied them yet)";
  if (index >= served.nextIndex)
    return `the log ends before this batch, at index ${served.nextIndex} and offset ${served.highWatermark}: ${missing}`;
  if (nextOffset > served.highWatermark) return `the stream has no offsets from ${served.highWatermark} on: ${missing}`;
  if (nextOffset <= served.logStart) {
    return `the records were trimmed: the stream now starts at offset ${served.logStart}`;
  }
  return undefined;
}

/** Reads from `start` to the last receipt's batch, and compares each receipt with the recomputed chain. */
async function recompute(
  client: TailraceClient,
  stream: string,
  start: Start,
  receipts: readonly Receipt[],
): Promise<Verdict[]> {
  const chain = new DigestChain(start.id);
  const waiting = [...receipts];
  const verdicts: Verdict[] = [];
  const endOffset = Math.max(...receipts.map(({ nextOffset }) => nextOffset));
  for await (const batch of storedBatches(client, stream, start, endOffset)) {
    const why = chain.add(batch);
    if (why !== undefined) return [...verdicts, ...waiting.map((receipt) => ({ receipt, isProven: false, what: why }))];
    for (let next = waiting[0]; next && chain.last && next.index <= chain.last.index; next = waiting[0]) {
      verdicts.push(compare(next, chain));
      waiting.shift();
    }
  }
  const absent = waiting.map((receipt) => {
    const what = `the log differs: there is no batch ${receipt.index} below offset ${receipt.nextOffset}`;
    return { receipt, isProven: false, what };
  });
  return [...verdicts, ...absent];
}

function compare(receipt: Receipt, { last, firstIndex, hasRestarted }: DigestChain): Verdict {
  const { index, nextOffset, digest } = receipt;
  if (last === undefined || last.index !== index) {
    const what = `the batch can no longer be read: the first readable batch has index ${last?.index}`;
    return { receipt, isProven: false, what };
  }
  const differs = last.nextOffset !== nextOffset;
  if (differs || !Buffer.from(last.digest).equals(digest)) {
    const stored = `offset ${last.nextOffset} and digest ${hex(last.digest)}`;
    const what = `the log differs: batch ${index} ends with ${stored}, but the receipt says ${nextOffset} and ${hex(digest)}`;
    return { receipt, isProven: false, what };
  }
  if (firstIndex === undefined || firstIndex > index) {
    const what = "the stored digest matches, but can't be recomputed: the batch before it can no longer be read";
    return { receipt, isProven: false, what };
  }
  const from = firstIndex === 0 ? "" : `, starting with the digest of batch ${firstIndex - 1}`;
  const limit = hasRestarted ? '. Earlier batches are not covered: without "read", the node withholds a snapshot' : "";
  return {
    receipt,
    isProven: true,
    what: `batches ${firstIndex} to ${index} recomputed${from}: the digest matches${limit}`,
  };
}

/** All batches from a start up to an offset, including control batches. */
async function* storedBatches(
  client: TailraceClient,
  stream: string,
  { id, offset }: Start,
  endOffset: number,
): AsyncGenerator<Batch> {
  const start = create(PositionSchema, { at: { case: "offset", value: fromPosition(offset) } });
  const follow = { stream, start, streamId: fromPosition(id), endOffset: fromPosition(endOffset) };
  for await (const { frame } of client.log.tail({ streams: [follow], form: Form.STORED })) {
    if (frame.case === "batch") yield frame.value;
    if (frame.case !== "end") continue;
    if (frame.value.reason === TailEndReason.REACHED_END) return;
    throw new CommandError("the node ended the read early. Try again.", exitCodes.unreachable);
  }
}

async function printVerdicts(
  stream: string,
  verdicts: readonly Verdict[],
  options: VerifyReceiptsOptions,
): Promise<void> {
  const shown = options.quiet ? verdicts.filter(({ isProven }) => !isProven) : verdicts;
  const lines = shown.map(({ receipt, isProven, what }) => {
    const { streamId, index, nextOffset, digest } = receipt;
    if (options.json) {
      return JSON.stringify({ stream, streamId, index, nextOffset, digest: hex(digest), proven: isProven, what });
    }
    return `${isProven ? "proven:" : "not proven:"} batch ${formatCount(index)} of ${stream}, up to offset ${nextOffset}: ${what}`;
  });
  if (lines.length > 0) await standardOutput().write(`${lines.join("\n")}\n`);
}
