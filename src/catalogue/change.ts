/**
 * Encodes, decodes and applies a change of the catalogue by its row in `changeKinds`.
 * @module
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { present } from "../base/assert.ts";
import type { CatalogueFacts, StoredStream } from "../wire/catalogue.ts";
import { MetaChangeSchema } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";
import { RecordsSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import type { ChangeKind, ChangeRequest, ChangeState, MessageInit } from "./change-kind.ts";
import { changeKinds } from "./change-kinds.ts";

type Kinds = typeof changeKinds;

/** One change of the catalogue. */
export type MetaChange = { [K in keyof Kinds]: { readonly kind: K } & Parameters<Kinds[K]["apply"]>[0] }[keyof Kinds];

/** The compiler can't see that a row gets only changes of its own kind. */
const rows = changeKinds as unknown as Readonly<Record<MetaChange["kind"], ChangeKind<object>>>;
const byField = new Map(Object.entries(rows).map(([kind, row]) => [row.hiddenIn ?? row.field, { kind, row }]));
const salvages = Object.values(rows).flatMap(({ salvage }) => salvage ?? []);

export function kindOf(change: MetaChange): ChangeKind<object> {
  return rows[change.kind];
}

export function requestOf(change: MetaChange): ChangeRequest<object> {
  return present(kindOf(change).request, "only the leader decides on this kind of change");
}

/** The payload of a batch of `_meta`: one record, whose value is the change. */
export function encodeMetaChange(change: MetaChange): Uint8Array {
  const row = kindOf(change);
  const fields = { change: { case: row.field, value: row.toMessage(change) }, ...row.outerFields?.(change) };
  const value = toBinary(MetaChangeSchema, create(MetaChangeSchema, fields as MessageInit));
  return toBinary(RecordsSchema, create(RecordsSchema, { records: [{ value }] }));
}

/** Decodes a batch of `_meta`. Returns undefined for a change that this version does not know. */
export function decodeMetaChange(payload: Uint8Array): MetaChange | undefined {
  const { records } = fromBinary(RecordsSchema, payload);
  const [only] = records;
  if (only === undefined || records.length > 1) return undefined;
  const message = fromBinary(MetaChangeSchema, only.value);
  if (message.change.case === undefined) return undefined;
  const field = message.served ? "served" : message.change.case;
  const { kind, row } = present(byField.get(field), "each field of MetaChange has a row");
  const value = row.fromMessage(message.change.value, message);
  return value && ({ kind, ...value } as MetaChange);
}

/**
 * Writes to `state.entries`, and returns the facts after the change.
 * @param isAfterGap Earlier batches are lost. Only the offline tools go on then.
 */
export function applyChange(change: MetaChange, state: ChangeState, isAfterGap = false): CatalogueFacts {
  const { apply, salvage } = kindOf(change);
  const changed = ((isAfterGap && salvage?.afterGap) || apply)(change, state);
  return changed ? { ...state.facts, ...changed } : state.facts;
}

/** The facts for a catalogue that `repair` or `restore` rebuilds. */
export function salvagedFacts(facts: CatalogueFacts): CatalogueFacts {
  return Object.assign({}, facts, ...salvages.map(({ resets }) => resets));
}

/** Like `salvagedFacts`, for an entry. */
export function salvagedEntry(stream: StoredStream): StoredStream {
  return salvages.reduce((kept, { entry }) => entry?.(kept) ?? kept, stream);
}
