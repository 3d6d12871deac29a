/**
 * Reads and appends a chat's entries, wherever its records are: in a stream, in a store, or behind the chat's route.
 * @module
 */
import type { UIMessage } from "ai";
import { ChatError } from "./chat-error.ts";
import { type ChatState, emptyChat, fold, type Rewrite, type Turn } from "./chat-state.ts";
import { type Entry, headerIn } from "./entries.ts";
import { fieldsForOldReaders, type OldChat, OldRecords, type OldTurn, oldPageTab } from "./old-format.ts";
import { pacer } from "./pace.ts";
import { join, splitLazily } from "./pieces.ts";
import { bytesOf, copyOf } from "./values.ts";

export interface ChatRecord {
  readonly text: string;
  /** `OFFSET@…`. The rest tells the record from that of an earlier chat with the same id. */
  readonly position: string;
}

export interface NewRecord {
  /** JSON of less than 1 MiB. A large message takes several records. */
  readonly text: string;
  /** The chat's title from this record on. */
  readonly title: string;
  /** The chat's messages after this record. Absent if the record is only a piece. Don't change them. */
  readonly messages?: readonly UIMessage[] | undefined;
  /** The record's time, if its chat moves from the cluster. The first record has the chat's creation time. */
  readonly created?: Date | undefined;
}

/** Yields the records after a position. If the chat doesn't have that position, yields "restart" and then all records. */
export type ReadRecords = (after: string | undefined) => AsyncIterable<ChatRecord | "restart">;

export interface ChatRecords {
  readonly read: ReadRecords;
  /** Returns the record's position, or undefined if the chat doesn't end at `after`. */
  append(after: string | undefined, record: NewRecord): Promise<string | undefined>;
  /** Throws if this many bytes won't fit, so that the pieces of a rejected photo don't fill a quota. */
  checkRoom?(bytes: number): Promise<void>;
}

/** A chat, as far as it was read. It never changes. */
export interface ChatLog {
  readonly state: ChatState;
  readonly position: string | undefined;
  readonly bytes: number;
  readonly isTrimmed: boolean;
  readonly pieces: ReadonlyMap<string, readonly string[]>;
  /** Set while all records have the format of version 0.3. */
  readonly old?: OldChat | undefined;
}

/** An entry, or a turn in the format of version 0.3. */
export type StoredEntry = Entry | OldTurn;

export const emptyLog: ChatLog = {
  state: emptyChat,
  position: undefined,
  bytes: 0,
  isTrimmed: false,
  pieces: new Map(),
};

/** Each of these tries has lost to a piece of another writer. The largest entry has 256 by default. */
const recordTriesMax = 1_000;

/** @param onBytes Gets the chat's size after each record. Reading waits for it. */
export async function readLog(
  known: ChatLog,
  records: AsyncIterable<ChatRecord | "restart"> | readonly ChatRecord[],
  onBytes?: (bytes: number) => Promise<void>,
): Promise<ChatLog> {
  let { state, position, bytes, isTrimmed } = known;
  const pieces = new Map(known.pieces);
  const pace = pacer();
  let entries: (Entry | Rewrite)[] = [];
  let old = new OldRecords(known.old, state.turns.length > 0);
  for await (const record of records) {
    if (record === "restart") {
      ({ state, position, bytes, isTrimmed } = emptyLog);
      pieces.clear();
      entries = [];
      old = new OldRecords(undefined, false);
      continue;
    }
    if (!headerIn(record.text)) throw new TypeError(`Cannot read record ${record.position}: it is not from a chat`);
    isTrimmed ||= position === undefined && offsetAfter(record.position) > 1;
    position = record.position;
    bytes += bytesOf(record.text);
    await onBytes?.(bytes);
    const entry = join<StoredEntry>(pieces, JSON.parse(record.text));
    if (entry) entries.push(old.entryOf(entry));
    await pace();
  }
  return { state: await fold(state, entries), position, bytes, isTrimmed, pieces, old: old.chat };
}

/** Describes the chat as it will be once the entry is appended. */
export interface AfterEntry extends Pick<NewRecord, "messages" | "created"> {
  /** The state with the entry applied, if the caller has it already. Otherwise `appendEntry` computes it. */
  readonly state?: ChatState | undefined;
}

/** Returns the log with the entry, or undefined if the chat has changed since `log` was read. */
export async function appendEntry(
  records: ChatRecords,
  log: ChatLog,
  entry: StoredEntry,
  { messages, created, state }: AfterEntry,
): Promise<ChatLog | undefined> {
  const { chatId, answerId, title } = entry;
  // Old pages can't join pieces.
  const parts = () => (entry.type === undefined && entry.added.length > 0 ? [entry] : splitLazily(entry));
  const textOf = (part: { readonly type?: string | undefined }) =>
    JSON.stringify({ chatId, answerId, title, ...(part.type && fieldsForOldReaders), ...part });
  // The pieces are made twice, so that a photo is never copied whole.
  let piecesBytes = 0;
  const pace = pacer();
  for (const part of parts()) {
    if (part !== entry) piecesBytes += bytesOf(textOf(part));
    await pace();
  }
  if (piecesBytes > 0) await records.checkRoom?.(piecesBytes);
  let { position } = log;
  let text = "";
  for (const part of piecesBytes > 0 ? parts() : [entry]) {
    text = textOf(part);
    const isLast = part.type !== "piece";
    position = await appendRecord(records, position, { text, title, created, messages: isLast ? messages : undefined });
    if (position === undefined) return undefined;
  }
  if (position === undefined) return undefined;
  if (piecesBytes === 0 && state === undefined) return await readLog(log, [{ text, position }]);
  if (entry.type === undefined) return log;
  // Parsing the pieces would hold a photo twice.
  const bytes = log.bytes + (piecesBytes || bytesOf(text));
  return { ...log, state: state ?? (await fold(log.state, [copyOf(entry)])), position, bytes, old: undefined };
}

/** Another writer's pieces are no conflict. Otherwise two uploads would restart each other for ever. */
async function appendRecord(
  records: ChatRecords,
  known: string | undefined,
  record: NewRecord,
): Promise<string | undefined> {
  let after = known;
  for (let tries = 0; tries < recordTriesMax; tries++) {
    const position = await records.append(after, record);
    if (position !== undefined) return position;
    const tried = after;
    for await (const other of records.read(after)) {
      if (other === "restart" || JSON.parse(other.text).type !== "piece") return undefined;
      after = other.position;
    }
    if (after === tried) return undefined;
  }
  throw new ChatError("unavailable");
}

/** Whether the chat whose last record begins with this text has nothing to move: no answer, and no messages for a store. */
export function hasNothingToMove(start: string, { store }: { readonly store: unknown }): boolean {
  return store ? start.endsWith('"kept":0,"added":[]}') : !/"added":\s*\[\{"id":\s*"reload"/.test(start);
}

/** Whether the turn's page reads the answer only from its stream, even after it has moved. */
export function keepsStream({ tab }: Turn): boolean {
  return tab === oldPageTab;
}

export function offsetAfter(position: string | undefined): number {
  return position === undefined ? 0 : Number.parseInt(position, 10) + 1;
}
