/**
 * The fold for a table. Its snapshot is a `tailrace.v1.Records`, with one record for each key.
 * @module
 */
import { fromBinary } from "@bufbuild/protobuf";
import { RecordsSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { payloadOf } from "../append/new-record.ts";
import { bytes, type Codec, text } from "../common/codec.ts";
import type { ReadRecord } from "../read/stored-record.ts";
import type { Fold } from "./fold.ts";

export interface LatestByKeyOptions<Value> {
  /** Whether a record deletes its key. Default: its value is `null`, or empty with the codecs `text` and `bytes`. */
  readonly deletes?: ((record: ReadRecord<Value>) => boolean) | undefined;
}

/**
 * Folds records into a map with the latest value of each key. Records without a key are ignored.
 * @param codec The stream's codec.
 */
export function latestByKey<Value>(
  codec: Codec<NoInfer<Value>, Value>,
  options: LatestByKeyOptions<Value> = {},
): Fold<Map<string, Exclude<Value, null>>, Value> {
  type Row = Exclude<Value, null>;
  if (!codec?.decode) throw new TypeError("latestByKey needs the stream's codec, such as json()");
  const isRaw = Object.is(codec, text) || Object.is(codec, bytes);
  const { deletes = ({ value }) => value === null || (isRaw && Object(value).length === 0) } = options;
  return {
    initial: () => new Map(),
    apply(table, record) {
      const { key, value } = record;
      if (key === undefined) return;
      if (deletes(record)) table.delete(nameOf(key));
      // A view would keep its whole response in memory.
      else table.set(nameOf(key), (Object.is(codec, bytes) ? new Uint8Array(value as Uint8Array) : value) as Row);
    },
    codec: {
      encode(table) {
        const records = Array.from(table, ([name, value]) => ({ key: keyOf(name), value }));
        return payloadOf(records, codec);
      },
      async decode(snapshot) {
        const { records, $unknown } = fromBinary(RecordsSchema, snapshot);
        const table = new Map<string, Row>();
        for (const { key, value } of records) if (key) table.set(nameOf(key), (await codec.decode(value)) as Row);
        if ($unknown || table.size < records.length) throw new TypeError("it is not a snapshot of latestByKey");
        return table;
      },
    },
  };
}

/** A key that isn't UTF-8 becomes one lone surrogate for each byte, so it differs from all other keys. */
function nameOf(key: Uint8Array): string {
  try {
    return text.decode(key) as string;
  } catch {
    return key.reduce((name, byte) => name + String.fromCharCode(0xdc00 + byte), "");
  }
}

function keyOf(name: string): string | Uint8Array {
  return /^[\udc00-\udcff]/.test(name) ? Uint8Array.from(name, (unit) => unit.charCodeAt(0) & 0xff) : name;
}
