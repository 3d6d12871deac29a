/**
 * `tailrace cursors`: ls, show, set, rm.
 * @module
 */
import { readParts } from "../../client/index.ts";
import type { Cursor } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { columns } from "../cluster/printer.ts";
import { type CommandClient, withClient } from "../connection.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { printResult, standardOutput } from "../output.ts";
import { isoOf } from "../read/json-printer.ts";
import { parseStartPosition, startPositionWords } from "../read/start-position.ts";

export interface CursorsOptions {
  readonly server: string;
  readonly json?: boolean;
}

/** `tailrace cursors ls`; resolves with the exit code. @param stream Empty for all streams. */
export async function listCursors(stream: string, { server, json }: CursorsOptions): Promise<number> {
  const cursors: Cursor[] = [];
  await withClient(server, async (client) => {
    let pageToken = "";
    do {
      const page = await client.consumers.listCursors({ stream, pageToken, pageSize: 1_000 });
      cursors.push(...page.cursors);
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
  });
  await print(cursors, json);
  return exitCodes.ok;
}

/** `tailrace cursors show`; resolves with the exit code. */
export async function showCursor(stream: string, name: string, { server, json }: CursorsOptions): Promise<number> {
  const { cursor } = await withClient(server, (client) => client.consumers.getCursor({ stream, cursor: name }));
  if (cursor === undefined) throw notFound(stream, name);
  await print([cursor], json);
  return exitCodes.ok;
}

/** `tailrace cursors set`; resolves with the exit code. */
export async function setCursor(
  stream: string,
  name: string,
  position: string,
  { server, json }: CursorsOptions,
): Promise<number> {
  const { cursor } = await withClient(server, async (client) => {
    const target = await resolvePosition(client, stream, position);
    return await client.consumers.setCursor({ stream, cursor: name, ...target });
  });
  if (cursor === undefined) return exitCodes.failed;
  const line = json ? JSON.stringify(jsonOf(cursor)) : `set ${name} of ${stream} to offset ${cursor.offset}`;
  await standardOutput().write(`${line}\n`);
  return exitCodes.ok;
}

/**
 * `tailrace cursors rm`; resolves with the exit code. If a cursor doesn't exist, the command deletes the others and
 * then fails.
 */
export async function deleteCursors(
  stream: string,
  names: readonly string[],
  options: CursorsOptions,
): Promise<number> {
  await withClient(options.server, async (client) => {
    const missing: string[] = [];
    for (const name of names) {
      const { deleted } = await client.consumers.deleteCursor({ stream, cursor: name });
      if (deleted) await printResult(options, { stream, name }, `deleted ${name} of ${stream}`);
      else missing.push(name);
    }
    const [first] = missing;
    if (first !== undefined) throw notFound(stream, first);
  });
  return exitCodes.ok;
}

/** Resolves a position to an offset. Unless the position is an offset, this needs permission to read the stream. */
export async function resolvePosition(
  client: CommandClient,
  stream: string,
  position: string,
): Promise<{ offset: bigint; streamId?: bigint }> {
  const start = parseStartPosition(position, Date.now());
  if (start === undefined) {
    throw new CommandError(`${position} is not a position. Give ${startPositionWords}.`, exitCodes.usage);
  }
  if (start.case === "offset") return { offset: start.value };
  for await (const { startOffset, streamId } of readParts(client, {
    stream,
    start,
    linearizable: true,
    maxRecords: 1,
  })) {
    return { offset: fromPosition(startOffset), streamId };
  }
  throw new CommandError(`cannot find position ${position} in stream "${stream}". Try again.`);
}

function notFound(stream: string, name: string): CommandError {
  const todo = "See tailrace cursors ls";
  return new CommandError(`stream ${JSON.stringify(stream)} has no cursor "${name}". ${todo}.`, exitCodes.notFound);
}

async function print(cursors: readonly Cursor[], json = false): Promise<void> {
  const lines = json ? cursors.map((cursor) => JSON.stringify(jsonOf(cursor))) : [table(cursors)];
  await standardOutput().write(lines.map((line) => `${line}\n`).join(""));
}

function table(cursors: readonly Cursor[]): string {
  const rows = cursors.map(({ stream, name, offset, lag, committed }) => {
    const time = committed ? isoOf(committed).replace(/\.\d+Z$/, "Z") : "-";
    return [stream, name, String(offset), lag === undefined ? "unknown" : String(lag), time];
  });
  return columns([["STREAM", "CURSOR", "OFFSET", "LAG", "COMMITTED"], ...rows]);
}

function jsonOf({ stream, streamId, name, offset, lag, committed }: Cursor): object {
  return {
    stream,
    streamId: toPosition(streamId, "stream_id"),
    name,
    offset: toPosition(offset, "offset"),
    ...(lag === undefined ? {} : { lag: toPosition(lag, "lag") }),
    committed: committed && isoOf(committed),
  };
}
