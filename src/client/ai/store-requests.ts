/**
 * Serves a page's reads of a store.
 * @module
 */
import { InvalidRequest } from "./chat-error.ts";
import { chatName } from "./names.ts";
import { type Body, isText, type RecordPage } from "./request.ts";
import { throwStoreError } from "./store.ts";
import type { StoredChat } from "./stored-chat.ts";
import { isObject } from "./values.ts";

const listedChatsMax = 1_000;
/** With one more record, a page stays below the 4.5 MB that Vercel allows for a response. */
const pageMinLength = 1 << 20;

export async function readStore(chat: StoredChat, { readChat, listChats }: Body): Promise<object> {
  const problem = problemOf({ readChat, listChats });
  if (problem) throw new InvalidRequest(problem);
  const { tailrace, store, prefix } = chat.options;
  if (store === undefined) return { store: false };
  if (listChats && readChat === undefined) {
    return await store.list(prefix, { limit: listChats.limit, pageToken: listChats.pageToken }).catch((error) => {
      throw error instanceof RangeError ? new InvalidRequest(error.message) : throwStoreError(error);
    });
  }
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

function problemOf({ readChat, listChats }: { readChat: unknown; listChats: unknown }): string | undefined {
  if (readChat !== undefined) {
    const { after = "0@" } = Object(readChat);
    return isObject(readChat) && isText(after) && /^\d{1,9}@/.test(after) ? undefined : "readChat has a bad position";
  }
  const { limit, pageToken } = Object(listChats);
  const isValid = Number.isInteger(limit) && limit >= 1 && limit <= listedChatsMax && isText(pageToken);
  return isValid ? undefined : `listChats needs a limit from 1 to ${listedChatsMax}, and its pageToken must be a text`;
}
