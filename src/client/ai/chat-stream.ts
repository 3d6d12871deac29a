/**
 * A chat's records in a stream.
 * @module
 */
import { createWithinQuota, defaultIdleTtlMs } from "../common/adapters.ts";
import { text } from "../common/codec.ts";
import { hasLostRecords, isDeletion, toRequestError } from "../common/errors.ts";
import { responseMaxMs } from "../common/retry.ts";
import type { PageClient } from "../page-client.ts";
import { parsePosition } from "../read/stored-record.ts";
import { PageStream } from "../stream.ts";
import { ChatError } from "./chat-error.ts";
import { type ChatRecord, type ChatRecords, offsetAfter } from "./chat-log.ts";

export function recordsInStream(tailrace: PageClient, name: string, idleTtlMs: number = defaultIdleTtlMs): ChatRecords {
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

  async function appendFirst(value: string) {
    const stream = open();
    await createWithinQuota(stream, idleTtlMs);
    return await stream.append(value, { expectedOffset: 0 }).catch(async (error: unknown) => {
      // A trim may have deleted all records.
      const expectedOffset = toRequestError(error).conflict && (await stream.describe())?.startOffset;
      if (!expectedOffset) throw error;
      return await stream.append(value, { expectedOffset });
    });
  }

  /** With the stream's id, a late append can't revive a deleted chat. A handle sends it if it names a lifetime. */
  function appendAfter(after: string, value: string) {
    const context = PageStream.contextOf(tailrace.stream(name, { codec: text, idleTtlMs: 0 }));
    return new PageStream(context, parsePosition(after).streamId).append(value, { expectedOffset: offsetAfter(after) });
  }

  return {
    read,
    async append(after, record) {
      try {
        const { offset, streamId } = await (after ? appendAfter(after, record.text) : appendFirst(record.text));
        return `${offset}@${streamId}`;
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
