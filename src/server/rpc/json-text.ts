/**
 * Decodes the text of JSON requests, and rejects what the protobuf library would silently turn into something else:
 * - Bytes that are not UTF-8 would become U+FFFD.
 * - `JSON.parse` rounds 9007199254740993, and `BigInt` parses " " as 0.
 * - `Date.parse` parses 30 February as 2 March.
 * @module
 */
import { type DescField, type DescMessage, type DescService, ScalarType } from "@bufbuild/protobuf";
import { TimestampSchema } from "@bufbuild/protobuf/wkt";
import { invalidField, TailraceError } from "../../base/errors.ts";
import { parseIsoTime } from "../../base/iso-time.ts";
import { rejectionOf } from "../api/errors.ts";

/** Fields whose values are checked. */
type Checks = ReadonlyMap<string, { readonly field: string; readonly kind: "integer" | "time" }>;

const utf8 = new TextDecoder("utf-8", { fatal: true });
const decimal = /^-?(\d+)(?:\.(\d+))?(?:e([+-]?\d+))?$/i;
/** Maximum length of a number, and of the part of a value that an error message quotes. */
const valueMaxChars = 64;

/** The decoder for the connect-es handlers, which call it with each whole message after decompression. */
export function jsonTextDecoder(services: readonly DescService[]): { decode(bytes?: Uint8Array): string } {
  const checks = checksOf(requestFields(services));
  return {
    decode(bytes) {
      try {
        const text = textOf(bytes);
        checkValues(text, checks);
        return text;
      } catch (error) {
        throw error instanceof TailraceError ? rejectionOf(error) : error;
      }
    },
  };
}

/** All fields that requests can have, at any depth. */
export function requestFields(services: readonly DescService[]): DescField[] {
  const messages = new Set<DescMessage>(services.flatMap(({ methods }) => methods.map(({ input }) => input)));
  // The loop also visits the messages that it adds.
  for (const { fields } of messages) {
    for (const { message } of fields) if (message !== undefined && !isTime(message)) messages.add(message);
  }
  return [...messages].flatMap(({ fields }) => fields);
}

/**
 * Returns the kind of check that a field's values need. Fields are looked up by name only, so fields with the same name
 * must have the same kind.
 */
export function kindOf({ scalar, message }: DescField): "integer" | "time" | undefined {
  if (message !== undefined) return isTime(message) ? "time" : undefined;
  const others = [undefined, ScalarType.STRING, ScalarType.BYTES, ScalarType.BOOL, ScalarType.FLOAT, ScalarType.DOUBLE];
  return others.includes(scalar) ? undefined : "integer";
}

function isTime({ typeName }: DescMessage): boolean {
  return typeName === TimestampSchema.typeName;
}

function checksOf(fields: readonly DescField[]): Checks {
  return new Map(
    fields.flatMap((field) => {
      const kind = kindOf(field);
      return kind === undefined ? [] : [field.name, field.jsonName].map((key) => [key, { field: field.name, kind }]);
    }),
  );
}

function textOf(bytes: Uint8Array | undefined): string {
  try {
    return utf8.decode(bytes);
  } catch {
    throw invalidField("body", "it is not UTF-8", "Encode the JSON as UTF-8, and the values of bytes fields as Base64");
  }
}

/**
 * Checks each string and number as a value of the field named by the preceding key. Syntax errors are left to the
 * parser.
 */
function checkValues(json: string, checks: Checks): void {
  const token = /"|-?\d[\d.e+-]*/gi;
  const colon = /\s*:/y;
  let check: ReturnType<Checks["get"]>;
  for (let found = token.exec(json); found !== null; found = token.exec(json)) {
    const isString = found[0] === '"';
    if (isString) token.lastIndex = endOfString(json, found.index);
    const value = isString ? json.slice(found.index + 1, token.lastIndex - 1) : found[0];
    colon.lastIndex = token.lastIndex;
    if (colon.test(json)) check = checks.get(unescaped(value));
    else if (check?.kind === "integer") checkInteger(check.field, unescaped(value), isString);
    else if (check?.kind === "time") checkTime(check.field, unescaped(value));
  }
}

/** The position after the quote that ends the string. */
function endOfString(json: string, start: number): number {
  for (let quote = json.indexOf('"', start + 1); quote >= 0; quote = json.indexOf('"', quote + 1)) {
    let backslashes = 0;
    while (json[quote - 1 - backslashes] === "\\") backslashes++;
    if (backslashes % 2 === 0) return quote + 1;
  }
  return json.length;
}

function unescaped(value: string): string {
  return value.includes("\\") ? JSON.parse(`"${value}"`) : value;
}

function checkInteger(field: string, value: string, isString: boolean): void {
  const shown = isString ? JSON.stringify(value.slice(0, valueMaxChars)) : value.slice(0, valueMaxChars);
  const [, whole, fraction = "", exponent = "0"] = (value.length <= valueMaxChars && decimal.exec(value)) || [];
  const afterPoint = `${whole}${fraction}`.slice(Math.max(0, (whole?.length ?? 0) + Number(exponent)));
  if (whole === undefined || /[1-9]/.test(afterPoint)) {
    throw invalidField(field, `${shown} is not a whole decimal number`, 'Write it in digits, such as "42"');
  }
  if (!isString && !Number.isSafeInteger(Number(value))) {
    throw invalidField(field, `${shown} is too large for a number in JSON`, "Use a number below 2^53");
  }
}

function checkTime(field: string, value: string): void {
  const fault = parseIsoTime(value)?.fault;
  if (fault === undefined) return;
  throw invalidField(field, `${value.slice(0, valueMaxChars)} ${fault}`, "Use a time such as 2026-01-31T12:00:00Z");
}
