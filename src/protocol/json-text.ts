/**
 * Decodes the text of JSON requests, and rejects what the protobuf library would silently turn into something else:
 * - Bytes that are not UTF-8 would become U+FFFD.
 * - `JSON.parse` rounds 9007199254740993, and `BigInt` parses " " as 0.
 * - `Date.parse` parses 30 February as 2 March.
 * - A misspelt field or enum value would be dropped, so a change would be made without its condition.
 * @module
 */

import {
  type DescEnum,
  type DescField,
  type DescMessage,
  type DescMethod,
  fromJsonString,
  ScalarType,
} from "@bufbuild/protobuf";
import { isFieldError } from "@bufbuild/protobuf/reflect";
import { MethodOptions_IdempotencyLevel, TimestampSchema } from "@bufbuild/protobuf/wkt";
import { parseIsoTime } from "../base/iso-time.ts";
import { closeBrace, colon, isJsonSpace, openBrace, quote } from "../base/json-field.ts";
import { nearestName } from "../base/nearest-name.ts";
import { invalidField, TailraceError } from "../model/errors.ts";
import { withoutTokenSecrets } from "../model/token-secrets.ts";
import { rejectionOf } from "./errors.ts";

const utf8 = new TextDecoder("utf-8", { fatal: true });
const decimal = /^-?(\d+)(?:\.(\d+))?(?:e([+-]?\d+))?$/i;
/** Maximum length of a number, and of the part of a value that an error message quotes. */
const valueMaxChars = 64;
const notIntegers = [ScalarType.STRING, ScalarType.BYTES, ScalarType.BOOL, ScalarType.FLOAT, ScalarType.DOUBLE];

export type UnknownNames = "ignore" | "reject";

/** Methods that only read accept unknown names, so that newer clients can read from older nodes. */
export function unknownNamesOf({ idempotency, methodKind, name }: DescMethod): UnknownNames {
  const isWatch = methodKind === "server_streaming" && !name.endsWith("Many");
  const isRead = idempotency === MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS || isWatch;
  return isRead ? "ignore" : "reject";
}

/** The decoder for a connect-es handler, which calls it with each whole message after decompression. */
export function jsonTextDecoder(method: DescMethod): { decode(bytes?: Uint8Array): string } {
  return {
    decode(bytes) {
      try {
        return checkedText(method.input, bytes, unknownNamesOf(method));
      } catch (error) {
        throw error instanceof TailraceError ? rejectionOf(error) : error;
      }
    },
  };
}

/**
 * Returns the text of a message in JSON, after checking each name and value. Syntax errors are left to the parser,
 * unless the message has a field with `debug_redact`: the parser's errors quote the text.
 * @throws {TailraceError} `invalid_field`
 */
export function checkedText(schema: DescMessage, bytes: Uint8Array | undefined, unknownNames: UnknownNames): string {
  const json = textOf(bytes);
  const rejects = unknownNames === "reject";
  if (hasSecrets(schema)) checkWithoutQuotes(schema, json, rejects);
  else checkTokens(schema, json, rejects);
  return json;
}

export function hasSecrets({ fields }: DescMessage): boolean {
  return fields.some(({ proto }) => proto.options?.debugRedact);
}

function checkWithoutQuotes(schema: DescMessage, json: string, rejects: boolean): void {
  try {
    JSON.parse(json);
    checkTokens(schema, json, rejects);
    fromJsonString(schema, json, { ignoreUnknownFields: !rejects });
  } catch (error) {
    throw withoutQuotes(schema, error);
  }
}

/** A misplaced secret may be in any field or name, so the error has no part of the text. */
export function withoutQuotes(schema: DescMessage, error: unknown): TailraceError {
  const reject = (field: string, why: string, hint = `Send a ${schema.typeName} as JSON`) =>
    invalidField(field, `${why} (not quoted, because the request may hold secrets)`, hint);
  if (error instanceof TailraceError) {
    const { field = "request" } = error.facts;
    return reject(field, field === "request" ? "it has an unknown field" : "the value is malformed", error.todo);
  }
  const cause = error instanceof Error ? error.cause : undefined;
  if (isFieldError(cause)) return reject(cause.field().name, "the value has the wrong type, or is given twice");
  return reject(
    "body",
    (cause ?? error) instanceof SyntaxError ? "it is not valid JSON" : "it has the wrong structure",
  );
}

export function checkTokens(schema: DescMessage, json: string, rejects: boolean): void {
  const number = /-?\d[\d.e+-]*/iy;
  /** The fields whose objects are open, outermost first. The root and unknown fields are undefined. */
  const parents: (DescField | undefined)[] = [];
  /** The field that the next value belongs to. */
  let field: DescField | undefined;
  for (let at = 0; at < json.length;) {
    const start = at++;
    const code = json.charCodeAt(start);
    if (code === openBrace) parents.push(field);
    else if (code === closeBrace) field = parents.pop();
    const isString = code === quote;
    if (isString) at = endOfString(json, start);
    else {
      // Only the characters from - to 9 can begin a number.
      if (code < 0x2d || code > 0x39) continue;
      number.lastIndex = start;
      if (!number.test(json)) continue;
      at = number.lastIndex;
    }
    const text = isString ? json.slice(start + 1, at - 1) : json.slice(start, at);
    while (at < json.length && isJsonSpace(json.charCodeAt(at))) at++;
    if (json.charCodeAt(at) === colon) {
      const parent = parents.at(-1);
      const message = parents.length === 1 ? schema : parent?.fieldKind === "map" ? undefined : parent?.message;
      field = message && fieldOf(message, unescaped(text), rejects);
    } else if (field?.scalar !== undefined) {
      if (!notIntegers.includes(field.scalar)) checkInteger(field.name, unescaped(text), isString);
    } else if (field?.message?.typeName === TimestampSchema.typeName) checkTime(field.name, unescaped(text));
    else if (field?.enum !== undefined && isString && rejects) checkEnum(field.name, field.enum, unescaped(text));
  }
}

export function textOf(bytes: Uint8Array | undefined): string {
  try {
    return utf8.decode(bytes);
  } catch {
    throw invalidField("body", "it is not UTF-8", "Encode the JSON as UTF-8, and the values of bytes fields as Base64");
  }
}

export function fieldOf({ fields, name: message }: DescMessage, key: string, rejects: boolean): DescField | undefined {
  const field = fields.find(({ name, jsonName }) => key === jsonName || key === name);
  if (field !== undefined || !rejects) return field;
  const names = fields.map(({ name, jsonName }) => (key.includes("_") ? name : jsonName));
  // The error's field is logged, so it must not be the unknown name: that may be a part of a record.
  throw unknownName("request", `${message} has no field ${JSON.stringify(excerpt(key))}`, key, names);
}

function checkEnum(field: string, { values }: DescEnum, value: string): void {
  const names = values.map(({ name }) => name);
  if (names.includes(value)) return;
  throw unknownName(field, `${JSON.stringify(excerpt(value))} is not a known value`, value, names);
}

/** The nearest name is part of the message, because a Connect error shows its hint only in Base64. */
function unknownName(field: string, why: string, given: string, names: readonly string[]): TailraceError {
  const nearest = nearestName(excerpt(given), names);
  const hint = names.length === 0 ? "Leave it out" : `Use one of ${names.join(", ")}`;
  return invalidField(field, nearest === undefined ? why : `${why}. Did you mean ${nearest}?`, hint);
}

function excerpt(text: string): string {
  return withoutTokenSecrets(text.slice(0, 4 * valueMaxChars)).slice(0, valueMaxChars);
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
