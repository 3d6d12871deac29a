/**
 * The time of a chat's last turn: when its last question or answer was stored. No node keeps streams in this order, so
 * a list describes all of a user's chats, and sorts them.
 * @module
 */
import { concurrently } from "../../base/concurrently.ts";
import { type Stream, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { checkWhole } from "../common/arguments.ts";
import { isDeletion, toRequestError } from "../common/errors.ts";
import { responseMaxMs, whenAnswered } from "../common/retry.ts";
import type { ListedStream, ListOptions } from "../list.ts";
import type { PageClient } from "../page-client.ts";
import { dateOf } from "../read/stored-record.ts";
import type { StreamReadOptions } from "../read/stream-read.ts";
import { headerIn } from "./entries.ts";
import { answerName, chatsPrefix } from "./names.ts";

export const listMaxChats = 1_000;
export const readsAtOnceMax = 20;
export const invalidPageToken = "pageToken is invalid: pass the nextPageToken of the previous page in the same order";

/**
 * Matches the start of a rename or a piece, in JavaScript and in PostgreSQL. It skips only the header and the fields for
 * old pages, so no message can match.
 */
export const noTurnPattern: RegExp =
  /^\{(?:\s*"\w+":\s*(?:"(?:[^"\\]|\\.)*"|0|\[\{"id":\s*"reload"[^\]]*\]\}\]),)*\s*"type":\s*"(?:title|piece)"/;

export interface UserChats {
  readonly tailrace: PageClient;
  readonly prefix: string;
}

export interface ChatStreamPage {
  readonly streams: Pick<ListedStream, "name" | "created" | "nextOffset" | "unavailable" | "preview">[];
  readonly nextPageToken: string | undefined;
}

/** A place in the order. The stream's id breaks a tie. */
interface Rank {
  readonly timeMs: number;
  readonly id: bigint;
}

/** Unless it is exact, the time is an upper bound. */
type Candidate = { readonly stream: Stream; readonly id: bigint; timeMs: number; isExact: boolean };

const previewBytes = 1_024;
/** After a longer header, a preview may end before the record's type. */
const headerMaxBytes = 824;

/** Reads a chat only if its preview doesn't tell the time, and if it may belong on the page. */
export async function streamsByLastTurn(
  user: UserChats,
  { limit, pageToken, signal }: ListOptions & { readonly limit: number },
): Promise<ChatStreamPage> {
  checkWhole(limit, "limit", { min: 1, max: listMaxChats });
  const after = pageToken ? parsePageToken(pageToken) : undefined;
  let candidates = (await allStreams(user, signal)).map(candidateOf);
  for (;;) {
    candidates = candidates.filter((each) => !each.isExact || !after || compare(after, each) < 0).sort(compare);
    const unsure = candidates.slice(0, limit + 1).filter(({ isExact }) => !isExact);
    if (unsure.length === 0) break;
    await concurrently(unsure, readsAtOnceMax, async (candidate) => {
      const { name, created } = candidate.stream;
      candidate.timeMs = ((await readLastTurn(user, name, signal)) ?? dateOf(created)).getTime();
      candidate.isExact = true;
    });
  }
  const streams = candidates.slice(0, limit).map(({ stream: { name, created, highWatermark, state, preview } }) => ({
    name,
    created: dateOf(created),
    nextOffset: Number(highWatermark),
    unavailable: state === StreamState.UNAVAILABLE,
    ...(preview && { preview }),
  }));
  const last = candidates.length > limit ? candidates[limit - 1] : undefined;
  return { streams, nextPageToken: last && `turn-${last.timeMs}-${last.id}` };
}

function parsePageToken(token: string): Rank {
  const [, timeMs, id] = /^turn-(\d{1,16})-(\d{1,20})$/.exec(token) ?? [];
  if (id === undefined) throw new RangeError(invalidPageToken);
  return { timeMs: Number(timeMs), id: BigInt(id) };
}

async function allStreams({ tailrace, prefix }: UserChats, signal: AbortSignal | undefined): Promise<Stream[]> {
  const streams: Stream[] = [];
  const call = { timeoutMs: responseMaxMs, ...(signal && { signal }) };
  let pageToken = "";
  do {
    const request = { prefix: chatsPrefix(prefix), pageSize: listMaxChats, pageToken, previewBytes };
    const page = await whenAnswered(() => tailrace.services.streams.listStreams(request, call), signal);
    streams.push(...page.streams);
    pageToken = page.nextPageToken;
  } while (pageToken);
  return streams;
}

function candidateOf(stream: Stream): Candidate {
  const { id, preview, created, lastAppendTime, state } = stream;
  if (state === StreamState.UNAVAILABLE) return { stream, id, timeMs: Number.MAX_SAFE_INTEGER, isExact: false };
  const start = (bytes: number) => new TextDecoder().decode(preview?.subarray(0, bytes));
  const renamedMs = lastTurnOfRename(start(previewBytes));
  if (renamedMs !== undefined) return { stream, id, timeMs: renamedMs, isExact: true };
  const endsInTurn = headerIn(start(headerMaxBytes)) !== undefined && !noTurnPattern.test(start(previewBytes));
  return { stream, id, timeMs: dateOf(lastAppendTime ?? created).getTime(), isExact: endsInTurn || !lastAppendTime };
}

function lastTurnOfRename(text: string): number | undefined {
  const rename = noTurnPattern.exec(text)?.[0];
  const timeMs = rename && /^,\s*"lastTurnMs":\s*(\d{1,15})[,}]/.exec(text.slice(rename.length))?.[1];
  return timeMs ? Number(timeMs) : undefined;
}

function compare(a: Rank, b: Rank): number {
  return b.timeMs - a.timeMs || Number(b.id - a.id);
}

/** Undefined if the stream has no turn. It renews the chat, and so also its answer, which the chat must not outlive. */
export async function readLastTurn(
  { tailrace, prefix }: UserChats,
  name: string,
  signal?: AbortSignal,
): Promise<Date | undefined> {
  for (let last = 2; ; last *= 8) {
    let count = 0;
    let turn: { readonly text: string; readonly time: Date } | undefined;
    for await (const record of recordsOf(tailrace, name, { from: { last }, linearizable: true, signal })) {
      const renamedMs = lastTurnOfRename(record.text);
      if (renamedMs !== undefined) turn = { text: record.text, time: new Date(renamedMs) };
      else if (!noTurnPattern.test(record.text)) turn = record;
      count++;
    }
    if (!turn && count >= last) continue;
    const header = turn && headerIn(turn.text);
    if (header) {
      const answer = answerName({ prefix, chatId: header.chatId }, header.answerId);
      for await (const _ of recordsOf(tailrace, answer, { from: "latest", signal })) break;
    }
    return turn?.time;
  }
}

/** A missing stream has no records. */
export async function* recordsOf(
  tailrace: PageClient,
  name: string,
  options: StreamReadOptions,
): AsyncGenerator<{ readonly text: string; readonly time: Date }> {
  try {
    for await (const { value, appendTime } of tailrace.stream(name).read(options)) {
      yield { text: new TextDecoder().decode(value), time: appendTime };
    }
  } catch (error) {
    if (!isDeletion(toRequestError(error))) throw error;
  }
}
