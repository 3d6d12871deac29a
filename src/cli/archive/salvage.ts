/**
 * `tailrace archive salvage`. Each range of consecutive records gets a stream whose name follows from the range. So the
 * length of that stream tells a second run where to continue.
 * @module
 */

import type { StrandedRun } from "../../archive/stranded.ts";
import { joinBytes } from "../../base/bytes.ts";
import { counted } from "../../base/units.ts";
import { toRequestError } from "../../client/common/errors.ts";
import { whenAdmitted } from "../../client/common/retry.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import type { CommandClient } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { withArchive } from "./call.ts";
import { copyNameOf, reportStranded } from "./stranded.ts";

interface SalvageOptions extends ClientOptions {
  readonly prefix: string;
}

/** Small batches are joined up to these limits, because each append waits for a sync. */
const joinedMax = { bytes: 256 << 10, records: 1_000 };

/** Resolves with the exit code. */
export function salvageArchive(names: readonly string[], options: SalvageOptions): Promise<number> {
  exitOnSignals();
  return withArchive(options.server, async (_, client) => {
    const { runs, outcome } = await reportStranded(client, options.prefix, names);
    let isComplete = outcome === "complete";
    for (const run of runs) isComplete = (await salvageRun(client, run, options)) && isComplete;
    if (!isComplete)
      throw new CommandError(
        "Not all stranded records are salvaged. Correct the faults above, then run the command again.",
      );
    const unknown = names.find((name) => !runs.some((run) => run.name === name));
    if (unknown !== undefined)
      throw new CommandError(
        `No stranded object is of stream "${unknown}". "tailrace archive check" lists them all.`,
        exitCodes.notFound,
      );
    notice(
      runs.length === 0
        ? "The archive has no stranded objects."
        : 'Check the new streams. "tailrace archive adopt --accept-loss" then discards all stranded objects.',
    );
    return exitCodes.ok;
  });
}

/** Resolves with false if an object is damaged. */
async function salvageRun(client: CommandClient, run: StrandedRun, options: SalvageOptions): Promise<boolean> {
  let copy: Copy | undefined;
  let isIntact = true;
  const finish = async () => {
    if (copy === undefined) return;
    await copy.flush();
    const { name: stream, startOffset, endOffset } = copy;
    const line = `salvaged ${counted(endOffset - startOffset, "record")} (offsets ${startOffset} to ${endOffset - 1}) into ${stream}`;
    await printResult(options, { name: run.name, streamId: run.streamId, startOffset, endOffset, stream }, line);
  };
  for (const key of run.keys) {
    const { batches, fault } = await whenAdmitted(() => client.archive.readStrandedObject({ key }));
    if (fault !== "") notice(`${key} is ${fault}. Only its intact records are salvaged.`);
    isIntact &&= fault === "";
    for (const batch of batches.filter(({ startOffset }) => startOffset >= run.startOffset)) {
      const startOffset = Number(batch.startOffset);
      if (copy?.endOffset !== startOffset) {
        await finish();
        const name = copyNameOf(options.prefix, run, key, startOffset);
        copy = new Copy(client, name, { startOffset, stored: await recordsIn(client, name, run) });
      }
      await copy.add(batch);
    }
  }
  await finish();
  return isIntact;
}

/** Creates the stream unless it exists. No default may close it, or delete its records. */
async function recordsIn({ streams }: CommandClient, name: string, { contentType }: StrandedRun): Promise<number> {
  const settings = { contentType, retentionAgeS: 0n, retentionBytes: 0n, idleTtlS: 0n, writerTimeoutS: 0n };
  await whenAdmitted(() => streams.createStream({ name, settings })).catch((error: unknown) => {
    if (toRequestError(error).reason !== "STREAM_EXISTS") throw error;
  });
  const { stream } = await whenAdmitted(() => streams.getStream({ name }));
  if (stream?.keptUntil || stream?.settings?.retentionAgeS || stream?.settings?.retentionBytes)
    notice(`"${name}" has a lifetime or retention. To keep its records, give a --prefix that has no quota.`);
  return Number(stream?.highWatermark ?? 0n);
}

/** Appends consecutive batches to one stream. Offsets are those of the original stream. */
class Copy {
  readonly name: string;
  readonly startOffset: number;
  endOffset: number;
  readonly #client: CommandClient;
  #storedEnd: number;
  #payloads: Uint8Array[] = [];
  #bytes = 0;

  constructor(client: CommandClient, name: string, { startOffset, stored }: { startOffset: number; stored: number }) {
    this.#client = client;
    this.name = name;
    this.startOffset = startOffset;
    this.endOffset = startOffset;
    this.#storedEnd = startOffset + stored;
  }

  async add({ payload, recordCount }: Batch): Promise<void> {
    const end = this.endOffset + recordCount;
    if (end > this.#storedEnd) {
      if (this.#bytes + payload.length > joinedMax.bytes || end - this.#storedEnd > joinedMax.records)
        await this.flush();
      if (this.endOffset < this.#storedEnd)
        throw new CommandError(`Cannot salvage into "${this.name}": it has other records. Give another --prefix.`);
      this.#payloads.push(payload);
      this.#bytes += payload.length;
    }
    this.endOffset = end;
  }

  async flush(): Promise<void> {
    if (this.#payloads.length === 0) return;
    const expectedOffset = BigInt(this.#storedEnd - this.startOffset);
    const request = { stream: this.name, batch: joinBytes(this.#payloads), expectedOffset };
    await whenAdmitted(() => this.#client.log.append(request));
    this.#storedEnd = this.endOffset;
    this.#payloads = [];
    this.#bytes = 0;
  }
}
