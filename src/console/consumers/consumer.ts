/**
 * The RPCs that cursors and groups have in common, behind one interface.
 * @module
 */
import type { Cursor, Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { api } from "../core/api.ts";
import type { RequestOptions } from "../core/query.ts";

export type Consumer = Cursor | Group;

export interface ListRequest {
  /** Empty: all streams that the caller may read. */
  readonly stream: string;
  readonly pageToken: string;
  readonly pageSize: number;
}

export interface ConsumerKind<Item extends Consumer> {
  readonly noun: "cursor" | "group";
  list(request: ListRequest, call: RequestOptions): Promise<{ items: Item[]; nextPageToken: string }>;
  /** The three calls below are bound to the id of the item's stream. */
  get(item: Item, call: RequestOptions): Promise<Item | undefined>;
  set(item: Item, offset: bigint, call: RequestOptions): Promise<unknown>;
  delete(item: Item, call: RequestOptions): Promise<unknown>;
  progressOf(item: Item): Progress;
}

export interface Progress {
  /** All records below this offset are done. */
  readonly oldestOffset: bigint;
  /** No record from this offset on is done. */
  readonly nextOffset: bigint;
  /** The number of records between the two that are not done. */
  readonly pending: bigint;
}

export const cursors: ConsumerKind<Cursor> = {
  noun: "cursor",
  async list(request, call) {
    const { cursors: items, nextPageToken } = await api.consumers.listCursors(request, call);
    return { items, nextPageToken };
  },
  get: async (item, call) => (await api.consumers.getCursor(cursorName(item), call)).cursor,
  set: (item, offset, call) => api.consumers.setCursor({ ...cursorName(item), offset }, call),
  delete: (item, call) => api.consumers.deleteCursor(cursorName(item), call),
  progressOf: ({ offset }) => ({ oldestOffset: offset, nextOffset: offset, pending: 0n }),
};

export const groups: ConsumerKind<Group> = {
  noun: "group",
  async list(request, call) {
    const { groups: items, nextPageToken } = await api.consumers.listGroups(request, call);
    return { items, nextPageToken };
  },
  get: async (item, call) => (await api.consumers.getGroup(groupName(item), call)).group,
  set: (item, offset, call) => api.consumers.setGroup({ ...groupName(item), offset }, call),
  delete: (item, call) => api.consumers.deleteGroup(groupName(item), call),
  progressOf: ({ oldestOffset, nextOffset, open, skipped }) => ({
    oldestOffset,
    nextOffset,
    pending: BigInt(open) + skipped,
  }),
};

/** Unique among the consumers of one kind. */
export function keyOf({ streamId, name }: Consumer): string {
  return `${streamId}/${name}`;
}

function cursorName({ stream, streamId, name }: Cursor) {
  return { stream, streamId, cursor: name };
}

function groupName({ stream, streamId, name }: Group) {
  return { stream, streamId, group: name };
}
