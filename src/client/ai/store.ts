/**
 * A chat's records in the application's database.
 * @module
 */
import { encodeName } from "../../model/name-segment.ts";
import { ChatError } from "./chat-error.ts";
import { type ChatRecords, type NewRecord, offsetAfter } from "./chat-log.ts";
import { type Header, headerIn } from "./entries.ts";
import type { ChatList } from "./list.ts";

export interface ChatKey {
  /** The user's prefix. */
  readonly owner: string;
  readonly id: string;
}

export interface NewChatRecord extends NewRecord {
  /** Tells the record from the one at the same offset in a deleted chat with the same id. */
  readonly tag: string;
  /** The tag of the chat's last record. Undefined at offset 0. */
  readonly previousTag: string | undefined;
}

/** Keeps the chats of all users, each as a list of records. */
export interface ChatStore {
  /** The texts of the records from this offset on. It must see all acknowledged appends. The caller may stop early. */
  read(chat: ChatKey, from: number): AsyncIterable<string> | PromiseLike<Iterable<string>>;
  /** Returns false, and stores nothing, unless the chat has exactly `offset` records, and ends in `previousTag`. */
  append(chat: ChatKey, offset: number, record: NewChatRecord): Promise<boolean>;
  /** The owner's chats, newest first. @throws {RangeError} for an invalid page token. */
  list(owner: string, page: { readonly limit: number; readonly pageToken?: string | undefined }): Promise<ChatList>;
  /** Like `list`, by the last record that is neither a rename nor a piece. Without it, such lists are newest first. */
  listByLastTurn?: ChatStore["list"] | undefined;
  delete(chat: ChatKey): Promise<void>;
}

export function recordsInStore(store: ChatStore, chat: ChatKey): ChatRecords {
  const tagOf = (text: string) => `${text.length}-${encodeName(headerIn(text)?.answerId ?? "")}`;
  const positionOf = (offset: number, text: string) => `${offset}@${tagOf(text)}`;
  async function* from(first: number) {
    let offset = first;
    try {
      for await (const text of await store.read(chat, first)) yield { text, position: positionOf(offset++, text) };
    } catch (error) {
      throwStoreError(error);
    }
  }
  return {
    async *read(after) {
      if (after !== undefined) {
        const records = from(offsetAfter(after) - 1);
        if ((await records.next()).value?.position === after) return yield* records;
        await records.return();
        yield "restart";
      }
      yield* from(0);
    },
    async append(after, record) {
      const offset = offsetAfter(after);
      const tagged = { ...record, tag: tagOf(record.text), previousTag: after?.split("@")[1] };
      const isStored = await store.append(chat, offset, tagged).catch(throwStoreError);
      return isStored ? positionOf(offset, record.text) : undefined;
    },
  };
}

/**
 * Begins a moved chat with an empty piece, which has the creation time. The seed's row can then have the time of the last
 * turn. It does nothing if the chat has a record.
 */
export async function beginMove(
  records: ChatRecords,
  { chatId, answerId, title }: Header,
  created: Date,
): Promise<void> {
  const text = JSON.stringify({ chatId, answerId, title, type: "piece", id: "", text: "" });
  await records.append(undefined, { text, title, created });
}

/** A store may throw its own `ChatError`, for example for a quota. */
export function throwStoreError(cause: unknown): never {
  throw cause instanceof ChatError || cause instanceof RangeError ? cause : new ChatError("unavailable", { cause });
}
