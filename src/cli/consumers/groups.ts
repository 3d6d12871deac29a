/**
 * `tailrace groups`: ls, show, set, rm.
 * @module
 */
import type { Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { columns } from "../cluster/printer.ts";
import { withClient } from "../connection.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { notice } from "../notice.ts";
import { printResult, standardOutput } from "../output.ts";
import { formatDuration } from "../units.ts";
import { resolvePosition } from "./cursors.ts";

export interface GroupsOptions {
  readonly server: string;
  readonly json?: boolean;
}

export interface SetGroupOptions extends GroupsOptions {
  /** In seconds. */
  readonly lease?: number;
  readonly deadLetters?: string;
  readonly deliveries?: number;
  readonly to?: string;
}

/**
 * `tailrace groups ls`; resolves with the exit code.
 * @param stream Empty for all streams.
 */
export async function listGroups(stream: string, { server, json }: GroupsOptions): Promise<number> {
  const groups: Group[] = [];
  await withClient(server, async (client) => {
    let pageToken = "";
    do {
      const page = await client.consumers.listGroups({ stream, pageToken, pageSize: 1_000 });
      groups.push(...page.groups);
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
  });
  await print(groups, json);
  return exitCodes.ok;
}

/** `tailrace groups show`; resolves with the exit code. */
export async function showGroup(stream: string, name: string, { server, json }: GroupsOptions): Promise<number> {
  const { group } = await withClient(server, (client) => client.consumers.getGroup({ stream, group: name }));
  if (group === undefined) throw notFound(stream, name);
  await print([group], json);
  return exitCodes.ok;
}

/** `tailrace groups set`; resolves with the exit code. */
export async function setGroup(stream: string, name: string, options: SetGroupOptions): Promise<number> {
  const { server, json, lease, deadLetters, deliveries, to } = options;
  const { group } = await withClient(server, async (client) => {
    const target = to === undefined ? {} : await resolvePosition(client, stream, to);
    return await client.consumers.setGroup({
      stream,
      group: name,
      ...target,
      ...(lease === undefined ? {} : { leaseMs: lease * 1_000 }),
      ...(deadLetters === undefined ? {} : { deadLetterStream: deadLetters }),
      ...(deliveries === undefined ? {} : { deliveriesMax: deliveries }),
    });
  });
  if (group === undefined) return exitCodes.failed;
  if (deliveries !== undefined && group.deadLetterStream === "") {
    notice(
      "--deliveries has no effect until the group has --dead-letters. Until then, a record is redelivered until it " +
        "is acknowledged",
    );
  }
  const line = json ? JSON.stringify(jsonOf(group)) : `set ${name} of ${stream}`;
  await standardOutput().write(`${line}\n`);
  return exitCodes.ok;
}

/**
 * `tailrace groups rm`; resolves with the exit code. If a group doesn't exist, the command deletes the others and then
 * fails.
 */
export async function deleteGroups(stream: string, names: readonly string[], options: GroupsOptions): Promise<number> {
  await withClient(options.server, async (client) => {
    const missing: string[] = [];
    for (const name of names) {
      const { deleted } = await client.consumers.deleteGroup({ stream, group: name });
      if (deleted) await printResult(options, { stream, name }, `deleted ${name} of ${stream}`);
      else missing.push(name);
    }
    const [first] = missing;
    if (first !== undefined) throw notFound(stream, first);
  });
  return exitCodes.ok;
}

function notFound(stream: string, name: string): CommandError {
  const todo = "See tailrace groups ls";
  return new CommandError(`stream ${JSON.stringify(stream)} has no group "${name}". ${todo}.`, exitCodes.notFound);
}

async function print(groups: readonly Group[], json = false): Promise<void> {
  const lines = json ? groups.map((group) => JSON.stringify(jsonOf(group))) : [table(groups)];
  await standardOutput().write(lines.map((line) => `${line}\n`).join(""));
}

function table(groups: readonly Group[]): string {
  const rows = groups.map(({ stream, name, lag, open, oldestOffset, leaseMs, deadLetterStream, deliveriesMax }) => [
    ...[stream, name, lag === undefined ? "unknown" : String(lag), String(open), String(oldestOffset)],
    formatDuration(leaseMs),
    deadLetterStream === "" ? "-" : `${deadLetterStream} after ${deliveriesMax}`,
  ]);
  return columns([["STREAM", "GROUP", "LAG", "OPEN", "OLDEST", "LEASE", "DEAD LETTERS"], ...rows]);
}

function jsonOf(group: Group): object {
  const { stream, name, leaseMs, deadLetterStream, deliveriesMax, open, lag } = group;
  return {
    stream,
    streamId: toPosition(group.streamId, "stream_id"),
    name,
    ...(lag === undefined ? {} : { lag: toPosition(lag, "lag") }),
    open,
    oldestOffset: toPosition(group.oldestOffset, "oldest_offset"),
    nextOffset: toPosition(group.nextOffset, "next_offset"),
    deleted: toPosition(group.deleted, "deleted"),
    leaseMs,
    ...(deadLetterStream === "" ? {} : { deadLetterStream }),
    deliveriesMax,
  };
}
