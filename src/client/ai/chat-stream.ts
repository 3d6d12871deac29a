/**
 * A chat's records in a stream.
 * @module
 */
import type { ContextValues } from "@connectrpc/connect";
import { unknownStreamId } from "../../model/stamp.ts";
import { appendBatch } from "../append/append.ts";
import { payloadOf } from "../append/new-record.ts";
import { releaseProducer, takeProducer } from "../append/producer-pool.ts";
import { createWithinQuota, defaultIdleTtlMs } from "../common/adapters.ts";
import { text } from "../common/codec.ts";
import { checkOpen, hasLostRecords, isDeletion, toRequestError } from "../common/errors.ts";
import { lastTryMs, patientTriesMax, responseMaxMs } from "../common/retry.ts";
import type { PageClient } from "../page-client.ts";
import { historyOf, parsePosition } from "../read/stored-record.ts";
import { PageStream } from "../stream.ts";
import { ChatError } from "./chat-error.ts";
import { type ChatRecord, type ChatRecords, offsetAfter } from "./chat-log.ts";

/** An append to this id creates the stream. If it exists, the transport sends the append again with its id. */
const noStream = BigInt(unknownStreamId);

/** @param contextOf Returns the context for an append to an existing stream. */
export function recordsInStream(
  tailrace: PageClient,
  name: string,
  idleTtlMs: number = defaultIdleTtlMs,
  contextOf?: () => ContextValues | undefined,
): ChatRecords {
  const open = () =>
    tailrace.stream(name, { codec: text, contentType: "application/json", idleTtlMs, writerTimeoutMs: 0 });

  async function* read(after: string | undefined): AsyncGenerator<ChatRecord | "restart"> {
    const from = after === undefined ? "earliest" : { position: after };
    try {
      for await (const { value, position } of open().read({ from, linearizable: true }))
        yield { text: value, position };
    } catch (error) {
      const failure = toRequestError(error);
      const isOutdated = after !== undefined && (hasLostRecords(failure) || failure.reason === "BELOW_LOG_START");
      if (!isDeletion(failure) && !isOutdated) throw error;
      yield "restart";
      if (after !== undefined) yield* read(undefined);
    }
  }

  /** With its stamp, a late try can't revive a deleted chat. */
  async function appendFirst(value: string) {
    const createAndAppend = async (error: unknown) => {
      // The cluster may forbid appends to create streams, or a quota may allow only a shorter lifetime.
      const failure = toRequestError(error);
      if (!isDeletion(failure) && failure.detail?.field !== "settings.idle_ttl_s") throw error;
      const streamId = await createWithinQuota(
        { create: (given) => PageStream.create(open(), given, undefined) },
        idleTtlMs,
      );
      return await appendTo(streamId ?? (await open().describe())?.streamId ?? noStream, 0, value);
    };
    return await appendTo(noStream, 0, value)
      .catch(createAndAppend)
      .catch(async (error: unknown) => {
        // A trim may have deleted all records.
        const found = toRequestError(error).conflict && (await open().describe());
        if (!found?.startOffset) throw error;
        return await appendTo(found.streamId, found.startOffset, value);
      });
  }

  /** Returns the record's position. With the stream's id, a late append can't revive a deleted chat. */
  async function appendTo(streamId: bigint, expectedOffset: number, value: string): Promise<string> {
    const { client, settings, closed, appending } = PageStream.contextOf(open());
    const payload = await payloadOf([{ value }], text);
    checkOpen(closed, `append to "${name}"`);
    const producer = takeProducer(name, undefined);
    const { signal, stop } = closed.listen();
    const request = { stream: name, payload, producer, streamId, expectedOffset, signal, triesMax: patientTriesMax };
    const more = streamId ? { contextValues: contextOf?.() } : { settings, overloadMaxMs: lastTryMs };
    const sending = appendBatch(client, { ...request, ...more });
    const response = await appending.add(sending.finally(stop));
    releaseProducer(name, producer);
    return expectedOffset + historyOf(response.streamId, response.digest);
  }

  return {
    read,
    async append(after, record) {
      try {
        if (after === undefined) return await appendFirst(record.text);
        return await appendTo(parsePosition(after).streamId ?? noStream, offsetAfter(after), record.text);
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
