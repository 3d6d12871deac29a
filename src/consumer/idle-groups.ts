/**
 * The groups of subscriptions that have no open, skipped or delayed record. A subscription has one for each of its
 * streams, so the copy of `_consumers` in memory keeps them as rows of about 35 bytes. The stream's name comes from the
 * catalogue, and the settings from a template that the groups of a subscription share. The stored values are as usual.
 * @module
 */
import { present } from "../base/assert.ts";
import { NumberRows } from "../base/number-rows.ts";
import {
  encodeConsumerGroup,
  type GroupSettings,
  type IdleGroup,
  readIdleGroup,
  type StoredConsumerGroup,
} from "../wire/consumer-group.ts";
import { idOf } from "./key-index.ts";
import type { ValueRows } from "./keyed-log.ts";

export interface GroupStreams {
  /** Undefined unless this node's catalogue has the stream. */
  readonly nameOf: (streamId: number) => string | undefined;
  readonly isDeleted: (streamId: number) => boolean;
}

interface Template extends GroupSettings {
  readonly number: number;
  readonly name: string;
  /** The groups by stream id. A row begins with the offset of the group's record. */
  readonly rows: NumberRows;
}

const kind = "push";
const infix = `/${kind}/`;

export class IdleGroups implements ValueRows {
  readonly #streams: GroupStreams;
  /** By the name of the groups. A name has several templates only after a change of its settings. */
  readonly #byName = new Map<string, Template[]>();
  readonly #byNumber = new Map<number, Template>();
  /** The template and the stream of each group, by the offset of its record. */
  #byOffset = new NumberRows();
  #lastNumber = 0;

  constructor(streams: GroupStreams) {
    this.#streams = streams;
  }

  get size(): number {
    return this.#byOffset.size;
  }

  has(key: string): boolean {
    return this.#templateWith(key) !== undefined;
  }

  get(key: string): Uint8Array | undefined {
    const template = this.#templateWith(key);
    if (template === undefined) return undefined;
    const streamId = idOf(key);
    return encodeConsumerGroup({ ...groupIn(template, streamId), stream: this.#streams.nameOf(streamId) ?? "" });
  }

  add(key: string, value: Uint8Array, offset: number): boolean {
    const [name, streamId] = [nameIn(key), idOf(key)];
    const group = name === undefined ? undefined : readIdleGroup(value);
    if (name === undefined || group === undefined) return false;
    // rule idle-group-keeps-its-stream: if the catalogue lags, a compaction would store the group without its stream's name
    if (group.stream !== this.#streams.nameOf(streamId) && !this.#streams.isDeleted(streamId)) return false;
    const { id, nextOffset, endOffset = 0, lastLeaseId, deleted, pages } = group;
    if (lastLeaseId < id) return false;
    const template = this.#templateFor(name, group);
    const ofPages = pages ? [pages.id, pages.version, pages.timedOffset] : [];
    template.rows.set(streamId, [offset, id, lastLeaseId - id, nextOffset, endOffset, deleted, ...ofPages]);
    this.#byOffset.set(offset, [template.number, streamId]);
    return true;
  }

  delete(key: string): void {
    const template = this.#templateWith(key);
    if (template === undefined) return;
    const { name, number, rows } = template;
    this.#byOffset.delete(rows.get(idOf(key))?.[0] ?? 0);
    rows.delete(idOf(key));
    if (rows.size > 0) return;
    const others = this.#byName.get(name)?.filter((other) => other !== template) ?? [];
    if (others.length > 0) this.#byName.set(name, others);
    else this.#byName.delete(name);
    this.#byNumber.delete(number);
  }

  clear(): void {
    this.#byName.clear();
    this.#byNumber.clear();
    this.#byOffset = new NumberRows();
  }

  *keys(wanted: string, id: number | undefined): Generator<string> {
    for (const { name, rows } of wanted === kind ? this.#byNumber.values() : []) {
      for (const streamId of id === undefined ? rows.ids() : rows.has(id) ? [id] : []) yield streamId + infix + name;
    }
  }

  *oldest(): Generator<{ readonly key: string; readonly offset: number }> {
    for (const offset of this.#byOffset.ids()) {
      const [number = 0, streamId = 0] = this.#byOffset.get(offset) ?? [];
      yield { key: streamId + infix + present(this.#byNumber.get(number), "a row has a template").name, offset };
    }
  }

  /** All groups, without the names of their streams. Groups may be added, rewritten and deleted meanwhile. */
  *groups(): Generator<{ readonly streamId: number; readonly name: string; readonly group: StoredConsumerGroup }> {
    for (const template of this.#byNumber.values()) {
      for (const streamId of template.rows.ids())
        yield { streamId, name: template.name, group: groupIn(template, streamId) };
    }
  }

  #templateWith(key: string): Template | undefined {
    return this.#byName.get(nameIn(key) ?? "")?.find(({ rows }) => rows.has(idOf(key)));
  }

  #templateFor(name: string, { leaseMs, deadLetterStream, deliveriesMax, owner }: IdleGroup): Template {
    const templates = this.#byName.get(name) ?? [];
    const known = templates.find(
      (other) =>
        other.leaseMs === leaseMs &&
        other.deadLetterStream === deadLetterStream &&
        other.deliveriesMax === deliveriesMax &&
        other.owner === owner,
    );
    if (known !== undefined) return known;
    const number = ++this.#lastNumber;
    const template = { number, name, leaseMs, deadLetterStream, deliveriesMax, owner, rows: new NumberRows() };
    this.#byName.set(name, [...templates, template]);
    this.#byNumber.set(number, template);
    return template;
  }
}

/** Undefined for a key of another kind. */
function nameIn(key: string): string | undefined {
  const at = key.indexOf("/");
  return key.startsWith(infix, at) ? key.slice(at + infix.length) : undefined;
}

function groupIn({ leaseMs, deadLetterStream, deliveriesMax, owner, rows }: Template, streamId: number) {
  const row = rows.get(streamId) ?? [];
  const [, id = 0, leases = 0, nextOffset = 0, endOffset = 0, deleted = 0, pagesId, version = 0, timedOffset = 0] = row;
  return {
    id,
    stream: "",
    leaseMs,
    deadLetterStream,
    deliveriesMax,
    owner,
    nextOffset,
    endOffset: endOffset || undefined,
    lastLeaseId: id + leases,
    deleted,
    // Only open records have times.
    written: { clockId: 0, ms: 0 },
    open: [],
    backlogs: [],
    delayed: 0,
    isDelayedMaxReached: false,
    pages: pagesId === undefined ? undefined : { id: pagesId, version, timedOffset },
  };
}
