/**
 * Serves a page's reads of a store.
 * @module
 */
import { InvalidRequest } from "./chat-error.ts";
import { listMaxChats } from "./last-turn.ts";
import { type ChatList, isChatOrder, type ListQuery } from "./list.ts";
import { chatName } from "./names.ts";
import { type Body, isText, type RecordPage } from "./request.ts";
import { type ChatStore, throwStoreError } from "./store.ts";
import type { StoredChat } from "./stored-chat.ts";
import { isObject } from "./values.ts";

/** With one more record, a page stays below the 4.5 MB that Vercel allows for a response. */
const pageMinLength = 1 << 20;

export async function readStore(chat: StoredChat, { readChat, listChats }: Body): Promise<object> {
  const problem = problemOf({ readChat, listChats });
  if (problem) throw new InvalidRequest(problem);
  const { tailrace, store, prefix } = chat.options;
  if (store === undefined) return { store: false };
  if (listChats && readChat === undefined) return await listStore(store, prefix, listChats);
  const readPage = () =>
    chat.admitted(async (hold): Promise<RecordPage> => {
      const records: RecordPage["records"] = [];
      let length = 0;
      for await (const record of chat.records.read(readChat?.after)) {
        records.push(record);
        if (record !== "restart") length += record.text.length;
        if (length >= pageMinLength) break;
        await hold(length);
      }
      return { records, more: length >= pageMinLength };
    });
  const page = await readPage();
  const isFromStart = readChat?.after === undefined || page.records[0] === "restart";
  const hasEntry = () => page.records.some((each) => each !== "restart" && JSON.parse(each.text).type !== "piece");
  if (!isFromStart || hasEntry() || !(await tailrace.stream(chatName(chat.options)).describe())) return page;
  // The chat is still in the cluster. Reading its log moves it.
  await chat.withLog(async () => true);
  return await readPage();
}

async function listStore(store: ChatStore, owner: string, { limit, pageToken, order }: ListQuery): Promise<ChatList> {
  const page = { limit, pageToken: pageToken || undefined };
  try {
    if (order !== "lastTurn" || !store.listByLastTurn) return await store.list(owner, page);
    return { ...(await store.listByLastTurn(owner, page)), order };
  } catch (error) {
    throw error instanceof RangeError ? new InvalidRequest(error.message) : throwStoreError(error);
  }
}

function problemOf({ readChat, listChats }: { readChat: unknown; listChats: unknown }): string | undefined {
  if (readChat !== undefined) {
    const { after = "0@" } = Object(readChat);
    const isValid = isObject(readChat) && !Array.isArray(readChat) && isText(after) && /^\d{1,9}@/.test(after);
    return isValid ? undefined : "readChat must be an object, and its after must be a record's position";
  }
  const { limit, pageToken, order = "newest" } = Object(listChats);
  if (!Number.isInteger(limit) || limit < 1 || limit > listMaxChats) {
    return `listChats needs a limit from 1 to ${listMaxChats}`;
  }
  if (!isText(pageToken)) return "The pageToken of listChats must be a text";
  return isChatOrder(order) ? undefined : 'The order of listChats must be "newest" or "lastTurn"';
}
