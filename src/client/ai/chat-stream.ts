/**
 * A chat's records in a stream.
 * @module
 */
import type { ContextValues } from "@connectrpc/connect";
import { appendBatch } from "../append/append.ts";
import { payloadOf } from "../append/new-record.ts";
import { releaseProducer, takeProducer } from "../append/producer-pool.ts";
import { createWithinQuota, defaultIdleTtlMs } from "../common/adapters.ts";
import { text } from "../common/codec.ts";
import { checkOpen, hasLostRecords, isDeletion, toRequestError } from "../common/errors.ts";
import { lastTryMs, patientTriesMax, responseMaxMs } from "../common/retry.ts";
import type { PageClient } from "../page-client.ts";
import { historyOf, parsePosition } from "../read/stored-record.ts";
import type { StreamDescription } from "../settings.ts";
import { PageStream } from "../stream.ts";
import { ChatError, LostHistory } from "./chat-error.ts";
import { type ChatRecord, type ChatRecords, offsetAfter } from "./chat-log.ts";

export interface StreamRecordsOptions {
  readonly idleTtlMs?: number | undefined;
  /** Returns the context for an append. */
  readonly contextOf?: () => ContextValues | undefined;
  /** With false, the stream has no messages, so the chat stays usable after losing its records. */
  readonly history?: boolean | undefined;
}

/** Reads as `ReadRecords` does. A page needs nothing else of this module. */
export async function* readStream(
  tailrace: PageClient,
  name: string,
  after: string | undefined,
): AsyncGenerator<ChatRecord | "restart"> {
  const from = after === undefined ? "earliest" : { position: after };
  try {
    for await (const { value, position } of tailrace.stream(name, { codec: text }).read({ from, linearizable: true }))
      yield { text: value, position };
  } catch (error) {
    const failure = toRequestError(error);
    const isOutdated = after !== undefined && (hasLostRecords(failure) || failure.reason === "BELOW_LOG_START");
    if (!isDeletion(failure) && !isOutdated) throw error;
    yield "restart";
    if (after !== undefined) yield* readStream(tailrace, name, undefined);
  }
}

/** Reads and appends throw `LostHistory` if a recovery has emptied the stream. */
export function recordsInStream(
  tailrace: PageClient,
  name: string,
  { idleTtlMs = defaultIdleTtlMs, contextOf, history = true }: StreamRecordsOptions = {},
): ChatRecords {
  const open = () =>
    tailrace.stream(name, { codec: text, contentType: "application/json", idleTtlMs, writerTimeoutMs: 0 });

  async function* read(after: string | undefined): AsyncGenerator<ChatRecord | "restart"> {
    let last: ChatRecord | "restart" | undefined;
    for await (last of readStream(tailrace, name, after)) yield last;
    // A read from the start ends in "restart" if the stream is missing, so a new chat costs no further request.
    if (last === (after === undefined ? undefined : "restart")) await describeUnlessLost();
  }

  /** Any record would keep `tailrace copy` from restoring the lost ones. A trim is no loss: it keeps the offsets. */
  async function describeUnlessLost(): Promise<StreamDescription | undefined> {
    const found = await open().describe();
    if (history && found?.nextOffset === 0 && found.branches) throw new LostHistory();
    return found;
  }

  /** The creation is separate. An append that creates its stream could arrive after the chat's deletion, with its text. */
  async function appendFirst(value: string): Promise<string | undefined> {
    const create = (given?: { idleTtlMs: number }) => PageStream.create(open(), given, lastTryMs);
    const created = await createWithinQuota({ create }, idleTtlMs);
    const streamId = created?.branches.length === 0 ? created.id : (await describeUnlessLost())?.streamId;
    if (streamId === undefined) return undefined;
    return await appendTo(streamId, 0, value).catch(async (error: unknown) => {
      // A trim may have deleted all records.
      const found = toRequestError(error).conflict && (await open().describe());
      if (!found?.startOffset) throw error;
      return await appendTo(found.streamId, found.startOffset, value);
    });
  }

  /** Returns the record's position. With the stream's id, a late append can't revive a deleted chat. */
  async function appendTo(streamId: bigint | undefined, expectedOffset: number, value: string): Promise<string> {
    const { client, closed, appending } = PageStream.contextOf(open());
    const payload = await payloadOf([{ value }], text);
    checkOpen(closed, `append to "${name}"`);
    const producer = takeProducer(name, undefined);
    const { signal, stop } = closed.listen();
    const request = { stream: name, payload, producer, streamId, expectedOffset, signal, triesMax: patientTriesMax };
    const sending = appendBatch(client, { ...request, contextValues: contextOf?.() });
    const response = await appending.add(sending.finally(stop));
    releaseProducer(name, producer);
    return expectedOffset + historyOf(response.streamId, response.digest);
  }

  return {
    read,
    async append(after, record) {
      try {
        if (after === undefined) return await appendFirst(record.text);
        return await appendTo(parsePosition(after).streamId, offsetAfter(after), record.text);
      } catch (error) {
        const failure = toRequestError(error);
        if (failure.conflict?.kind === "offsetTaken" || isDeletion(failure)) return undefined;
        throw error;
      }
    },
    async checkRoom(bytes) {
      const asking = tailrace.services.streams.getQuotaUsage({ prefix: name }, { timeoutMs: responseMaxMs });
      // The appends enforce the quota anyway.
      const { usage } = await asking.catch(() => ({ usage: [] }));
      if (usage.some(({ storedBytes, quota }) => quota?.maxBytes && storedBytes + BigInt(bytes) > quota.maxBytes)) {
        throw new ChatError("quota");
      }
    },
  };
}
