/**
 * A page of the catalogue: a part of the entries that a checkpoint of `_meta` is too small for. See
 * docs/internals/format.md.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { varintBytes, writeVarint } from "../base/varint.ts";
import { decodeCompactStreams, encodeCompactStreams } from "./compact-streams.ts";
import { FieldReader } from "./field-reader.ts";
import { CataloguePageSchema, type CataloguePage as Message } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import { decodeBranches, encodeBranches } from "./stored-branches.ts";
import type { StoredStream } from "./stored-stream.ts";

/** Where a page begins. The pages first go through the ids below `checkpointIndex`, and then through the names. */
export interface PagePosition {
  readonly checkpointIndex: number;
  readonly id: number;
  readonly name: string;
}

export interface PageContents {
  /** In the order of their ids. */
  readonly streams: readonly StoredStream[];
  /** Ids in the order of their names. */
  readonly nameOrder: readonly number[];
}

export interface CataloguePage {
  readonly start: PagePosition;
  /** The start of the next page. Undefined in the last one. */
  readonly end: PagePosition | undefined;
  /** Most readers have the entries already, and skip this. It may refer to the batch's bytes. Throws on invalid ones. */
  readonly contents: () => PageContents;
}

export function firstPosition(checkpointIndex: number): PagePosition {
  return { checkpointIndex, id: 0, name: "" };
}

export function startsAt({ start }: CataloguePage, at: PagePosition | undefined): boolean {
  return start.checkpointIndex === at?.checkpointIndex && start.id === at.id && start.name === at.name;
}

export function toPage({ start, end, contents }: CataloguePage): Message {
  const { streams, nameOrder } = contents();
  const order = new Uint8Array(nameOrder.reduce((bytes, id) => bytes + varintBytes(id), 0));
  nameOrder.reduce((at, id) => writeVarint(id, order, at), 0);
  return create(CataloguePageSchema, {
    checkpointIndex: fromPosition(start.checkpointIndex),
    startId: fromPosition(start.id),
    startName: start.name,
    endId: fromPosition(end?.id ?? 0),
    endName: end?.name ?? "",
    last: end === undefined,
    streams: encodeCompactStreams(streams),
    ...(streams.some(({ branches }) => branches) && { branches: encodeBranches(streams, Number.POSITIVE_INFINITY) }),
    nameOrder: order,
  });
}

export function fromPage(message: Message): CataloguePage {
  const checkpointIndex = toPosition(message.checkpointIndex, "page.checkpoint_index");
  const start = { checkpointIndex, id: toPosition(message.startId, "page.start_id"), name: message.startName };
  const end = { checkpointIndex, id: toPosition(message.endId, "page.end_id"), name: message.endName };
  const contents = () => {
    const streams = message.streams ? decodeCompactStreams(message.streams) : [];
    const nameOrder: number[] = [];
    for (const reader = new FieldReader(message.nameOrder); reader.hasMore;) nameOrder.push(reader.number());
    return { streams: message.branches ? decodeBranches(streams, message.branches) : streams, nameOrder };
  };
  return { start, end: message.last ? undefined : end, contents };
}
