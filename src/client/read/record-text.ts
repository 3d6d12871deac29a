/**
 * Keys and headers as text. These are functions, so that records stay plain data and reads decode nothing in advance.
 * Invalid UTF-8 becomes U+FFFD: another writer's binary key must not end a reader's loop.
 * @module
 */
import type { StoredRecord } from "./stored-record.ts";

const decoder = /* @__PURE__ */ new TextDecoder("utf-8", { ignoreBOM: true });

/** A record's key as text. Undefined if it has none. */
export function keyText({ key }: Pick<StoredRecord<unknown>, "key">): string | undefined {
  return key && decoder.decode(key);
}

/** The value of a record's last header with this name, as text. Undefined if it has none. */
export function headerText({ headers }: Pick<StoredRecord<unknown>, "headers">, name: string): string | undefined {
  const header = headers.findLast((each) => each.name === name);
  return header && decoder.decode(header.value);
}
