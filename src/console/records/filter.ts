import { sameBytes } from "../../base/bytes.ts";
import type { Record } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { isBinary, parseHex } from "./bytes.ts";

/** A record must meet all conditions. An empty text is no condition. */
export interface Filter {
  /** Occurs in the value, the key or a header, in upper or lower case. */
  readonly text: string;
  /** The whole key. */
  readonly key: string;
  /** `name`, or `name=value` with the whole value. */
  readonly header: string;
}

export type Matcher = (record: Record) => boolean;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Undefined for a filter without conditions. */
export function matcherOf({ text, key, header }: Filter): Matcher | undefined {
  const conditions = [key && hasKey(key), header && hasHeader(header), text && hasText(text)].filter(
    (one) => one !== "",
  );
  return conditions.length === 0 ? undefined : (record) => conditions.every((holds) => holds(record));
}

function hasKey(typed: string): Matcher {
  const isKey = equalTo(typed);
  return ({ key }) => key !== undefined && isKey(key);
}

function hasHeader(typed: string): Matcher {
  const [wanted, ...rest] = typed.split("=");
  const isValue = equalTo(rest.join("="));
  return ({ headers }) => headers.some(({ name, value }) => name === typed || (name === wanted && isValue(value)));
}

function hasText(typed: string): Matcher {
  const literal = typed.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  // The JSON view has a space after each name, whatever the stored value has.
  const pattern = new RegExp(literal.replaceAll('": ', String.raw`"\s*:\s*`), "iu");
  const isIn = (bytes: Uint8Array | undefined) => bytes !== undefined && pattern.test(decoder.decode(bytes));
  return ({ key, value, headers }) =>
    isIn(value) || isIn(key) || headers.some((header) => pattern.test(header.name) || isIn(header.value));
}

/** `0x00ff` also stands for these bytes. So does `00 ff`, if the table shows them as hex. */
function equalTo(typed: string): (bytes: Uint8Array) => boolean {
  const asText = encoder.encode(typed);
  const decoded = parseHex(typed);
  const asHex = decoded && (typed.startsWith("0x") || isBinary(decoded)) ? decoded : undefined;
  return (bytes) => sameBytes(bytes, asText) || (asHex !== undefined && sameBytes(bytes, asHex));
}
