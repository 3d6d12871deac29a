/**
 * `tailrace cursors` and `tailrace groups`. Both have the same subcommands, and differ mainly in `set`.
 * @module
 */

import { present } from "../../base/assert.ts";
import { formatDuration } from "../../base/units.ts";
import type { NodeClient } from "../../client/common/client.ts";
import { readParts } from "../../client/index.ts";
import { parseStartPosition } from "../../client/read/start-position.ts";
import type { Cursor, Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { pagesOf } from "../common/connection.ts";
import { noticeNoneReadable } from "../common/credentials.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { isoOf, shortTime } from "../common/iso-of.ts";
import { notice } from "../common/notice.ts";
import { printResult, printResults } from "../common/output.ts";
import { columns } from "../common/table.ts";
import { startPositionWords } from "../read/start-position.ts";

type Consumers = NodeClient["consumers"];

/** The RPCs and the output format for one kind of consumer: cursors or groups. */
interface ConsumerKind<Item> {
  readonly noun: string;
  readonly columns: readonly string[];
  list(consumers: Consumers, stream: string): AsyncIterable<readonly Item[]>;
  get(consumers: Consumers, stream: string, name: string): Promise<Item | undefined>;
  remove(consumers: Consumers, stream: string, name: string): Promise<{ deleted: boolean }>;
  row(item: Item): string[];
  json(item: Item): object;
}

const pageSize = 1_000;

const cursors: ConsumerKind<Cursor> = {
  noun: "cursor",
  columns: ["STREAM", "CURSOR", "OFFSET", "LAG", "COMMITTED"],
  async *list(consumers, stream) {
    const pages = pagesOf((pageToken) => consumers.listCursors({ stream, pageToken, pageSize }));
    for await (const page of pages) yield page.cursors;
  },
  get: async (consumers, stream, cursor) => (await consumers.getCursor({ stream, cursor })).cursor,
  remove: (consumers, stream, cursor) => consumers.deleteCursor({ stream, cursor }),
  row: ({ stream, name, offset, lag, committed }) => [
    stream,
    name,
    `${offset}`,
    `${lag ?? "unknown"}`,
    shortTime(committed),
  ],
  json: ({ stream, streamId, name, offset, lag, committed }) => ({
    stream,
    streamId: toPosition(streamId, "stream_id"),
    name,
    offset: toPosition(offset, "offset"),
    ...(lag === undefined ? {} : { lag: toPosition(lag, "lag") }),
    committed: committed && isoOf(committed),
  }),
};

const groups: ConsumerKind<Group> = {
  noun: "group",
  columns: ["STREAM", "GROUP", "LAG", "OPEN", "OLDEST", "DELAYED", "LEASE", "DEAD LETTERS"],
  async *list(consumers, stream) {
    const pages = pagesOf((pageToken) => consumers.listGroups({ stream, pageToken, pageSize }));
    for await (const page of pages) yield page.groups;
  },
  get: async (consumers, stream, group) => (await consumers.getGroup({ stream, group })).group,
  remove: (consumers, stream, group) => consumers.deleteGroup({ stream, group }),
  row(group) {
    const { stream, name, lag, open, oldestOffset, leaseMs, deliveriesMax } = group;
    const target = group.deadLetterStreamHidden ? "(hidden)" : group.deadLetterStream;
    const mark = group.deadLettersSetterUnknown ? ", setter unknown: set it again" : "";
    const when = group.deadLettersStopped ? "stopped: set it again with --take-over" : `after ${deliveriesMax}${mark}`;
    const deadLetters = target === "" ? "-" : `${target} ${when}`;
    const counts = [lag ?? "unknown", open, oldestOffset].map(String);
    const delayed = `${group.delayed}${group.delayedMaxReached ? " (stopped at delayed_max)" : ""}`;
    return [stream, name, ...counts, delayed, formatDuration(leaseMs), deadLetters];
  },
  json: (group) => ({
    stream: group.stream,
    streamId: toPosition(group.streamId, "stream_id"),
    name: group.name,
    ...(group.lag === undefined ? {} : { lag: toPosition(group.lag, "lag") }),
    open: group.open,
    oldestOffset: toPosition(group.oldestOffset, "oldest_offset"),
    nextOffset: toPosition(group.nextOffset, "next_offset"),
    deleted: toPosition(group.deleted, "deleted"),
    delayed: toPosition(group.delayed, "delayed"),
    ...(group.skipped === 0n ? {} : { skipped: toPosition(group.skipped, "skipped") }),
    ...(group.delayedMaxReached ? { delayedMaxReached: true } : {}),
    leaseMs: group.leaseMs,
    ...(group.deadLetterStream === "" ? {} : { deadLetterStream: group.deadLetterStream }),
    ...(group.deadLetterStreamHidden ? { deadLetterStreamHidden: true } : {}),
    ...(group.deadLettersStopped ? { deadLettersStopped: true } : {}),
    ...(group.deadLettersSetterUnknown ? { deadLettersSetterUnknown: true } : {}),
    deliveriesMax: group.deliveriesMax,
  }),
};

/** The subcommands `ls`, `show` and `rm`, for each kind of consumer. */
export const commands = { cursor: commandsOf(cursors), group: commandsOf(groups) };

function commandsOf<Item>(kind: ConsumerKind<Item>) {
  const print = (items: readonly Item[], options: ClientOptions) =>
    printResults(options, items.map(kind.json), columns([kind.columns, ...items.map(kind.row)]));
  const notFound = (stream: string, name: string) => {
    const message = `stream ${JSON.stringify(stream)} has no ${kind.noun} "${name}". See tailrace ${kind.noun}s ls.`;
    return new CommandError(message, exitCodes.notFound);
  };
  return {
    /** @param stream Empty for all streams. */
    async list(stream: string, options: ClientOptions): Promise<void> {
      const items: Item[] = [];
      await withCluster(options.server, async ({ consumers }) => {
        for await (const page of kind.list(consumers, stream)) items.push(...page);
      });
      await print(items, options);
      if (items.length === 0) noticeNoneReadable(kind.noun);
    },

    async show(stream: string, name: string, options: ClientOptions): Promise<void> {
      const item = await withCluster(options.server, ({ consumers }) => kind.get(consumers, stream, name));
      if (item === undefined) throw notFound(stream, name);
      await print([item], options);
    },

    /** If one of the names doesn't exist, this deletes the others and then fails. */
    async remove(stream: string, names: readonly string[], options: ClientOptions): Promise<void> {
      let missing: string | undefined;
      await withCluster(options.server, async ({ consumers }) => {
        for (const name of names) {
          const { deleted } = await kind.remove(consumers, stream, name);
          if (deleted) await printResult(options, { stream, name }, `deleted ${name} of ${stream}`);
          else missing ??= name;
        }
      });
      if (missing !== undefined) throw notFound(stream, missing);
    },
  };
}

export async function setCursor(stream: string, name: string, position: string, options: ClientOptions): Promise<void> {
  const response = await withCluster(options.server, async (client) => {
    const target = await resolvePosition(client, stream, position);
    return await client.consumers.setCursor({ stream, cursor: name, ...target });
  });
  const cursor = present(response.cursor, "the response has no cursor");
  await printResult(options, cursors.json(cursor), `set ${name} of ${stream} to offset ${cursor.offset}`);
}

interface SetGroupOptions extends ClientOptions {
  /** In seconds. */
  readonly lease?: number;
  readonly deadLetters?: string;
  readonly takeOver?: boolean;
  readonly deliveries?: number;
  readonly to?: string;
}

export async function setGroup(stream: string, name: string, options: SetGroupOptions): Promise<void> {
  const { lease, deadLetters, deliveries, to } = options;
  const response = await withCluster(options.server, async (client) => {
    const target = to === undefined ? {} : await resolvePosition(client, stream, to);
    return await client.consumers.setGroup({
      stream,
      group: name,
      ...target,
      ...(lease === undefined ? {} : { leaseMs: lease * 1_000 }),
      ...(deadLetters === undefined ? {} : { deadLetterStream: deadLetters }),
      ...(deliveries === undefined ? {} : { deliveriesMax: deliveries }),
      takeOver: options.takeOver === true,
    });
  });
  const group = present(response.group, "the response has no group");
  if (deliveries !== undefined && group.deadLetterStream === "" && !group.deadLetterStreamHidden) {
    notice(
      "--deliveries has no effect until the group has --dead-letters. Until then, a record is redelivered until it " +
        "is acknowledged",
    );
  }
  await printResult(options, groups.json(group), `set ${name} of ${stream}`);
}

/** Resolves a position to an offset. Unless the position is an offset, this needs permission to read the stream. */
async function resolvePosition(
  client: NodeClient,
  stream: string,
  position: string,
): Promise<{ offset: bigint; streamId?: bigint }> {
  const start = parseStartPosition(position, Date.now());
  if (start === undefined) {
    throw new CommandError(`${position} is not a position. Give ${startPositionWords}.`, exitCodes.usage);
  }
  if (start.case === "offset") return { offset: start.value };
  const parts = readParts(client, { stream, start, linearizable: true, maxRecords: 1 });
  for await (const { startOffset, streamId } of parts) return { offset: fromPosition(startOffset), streamId };
  throw new CommandError(`cannot find position ${position} in stream "${stream}". Try again.`);
}
