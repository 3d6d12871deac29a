/**
 * Decodes a large JSON request in steps. The text is split at its commas until the parts are small. The protobuf library
 * converts each part to the binary format, in which parts can simply be joined.
 *
 * Only the punctuation between the parts is validated here. If a request has several faults, its error may name
 * another one than the library would.
 * @module
 */
import {
  type DescField,
  type DescMessage,
  fromJson,
  fromJsonString,
  type MessageShape,
  ScalarType,
  toBinary,
} from "@bufbuild/protobuf";
import { BinaryWriter, base64Decode, WireType } from "@bufbuild/protobuf/wire";
import { hasCustomJsonRepresentation } from "@bufbuild/protobuf/wkt";
import { byteLengthOf, joinBytes } from "../base/bytes.ts";
import {
  backslash,
  closeBrace,
  closeBracket,
  colon,
  comma,
  isJsonSpace,
  openBrace,
  openBracket,
  quote,
} from "../base/json-field.ts";
import { StepMeter, type Steps, stepBytes } from "../base/steps.ts";
import { RecordSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { plainRecords } from "../wire/plain-records.ts";
import { decodeBinary } from "./binary-steps.ts";
import {
  checkedText,
  checkTokens,
  fieldOf,
  hasSecrets,
  textOf,
  type UnknownNames,
  withoutQuotes,
} from "./json-text.ts";
import { checkFields } from "./request-fields.ts";

/** A request of this size is left to the library. */
export const wholeMaxBytes = 2 * stepBytes;
const scanStepChars = 32 << 10;
/** Longer than any valid name, number or time. */
const excerptChars = 256;

/** Checks and decodes a request of any size. */
export function* decodeJson<Schema extends DescMessage>(
  schema: Schema,
  bytes: Uint8Array,
): Steps<MessageShape<Schema>> {
  yield* checkFields(schema, bytes, { isJson: true });
  if (bytes.length <= wholeMaxBytes) return fromJsonString(schema, checkedText(schema, bytes, "reject"));
  return yield* decodeBinary(schema, yield* jsonToBinary(schema, bytes, "reject"));
}

/**
 * Converts a request that has passed `checkFields`.
 * @param partMaxChars Longer values are split.
 */
export function* jsonToBinary(
  schema: DescMessage,
  bytes: Uint8Array,
  unknownNames: UnknownNames,
  partMaxChars = stepBytes,
): Steps<Uint8Array> {
  // Nothing is allocated while the request waits for earlier ones. Then it needs its text and its result.
  yield;
  yield 2 * bytes.length;
  const text = textOf(bytes);
  try {
    const converter = new Converter(unknownNames === "reject", partMaxChars);
    return joinBytes(yield* converter.message(schema, yield* trimmed(text)));
  } catch (error) {
    if (hasSecrets(schema)) throw withoutQuotes(schema, error);
    throw error instanceof SyntaxError ? new Error(`cannot decode ${schema} from JSON: ${error.message}`) : error;
  }
}

interface Member {
  readonly field: DescField;
  readonly name: string;
  readonly value: string;
}

class Converter {
  readonly #rejects: boolean;
  readonly #partMaxChars: number;
  readonly #meter = new StepMeter();

  constructor(rejects: boolean, partMaxChars: number) {
    this.#rejects = rejects;
    this.#partMaxChars = partMaxChars;
  }

  *message(schema: DescMessage, text: string): Steps<Uint8Array[]> {
    if (text[0] !== "{") return [this.#part(schema, this.#shortened(text))];
    const members = yield* this.#members(schema, text);
    const outlined = members.map(({ field, name, value }) => `"${name}":${this.#outline(field, value)}`);
    // This finds repeated fields and wrong types.
    this.#part(schema, `{${outlined.join(",")}}`);
    const parts: Uint8Array[] = [];
    for (const { field, value } of members.sort((a, b) => a.field.number - b.field.number)) {
      const isList = field.fieldKind === "list";
      if (isList && value === "null") continue;
      for (const part of yield* isList ? this.#list(field, value) : this.#value(field, value)) parts.push(part);
    }
    return parts;
  }

  /** The known members of an object. Stops when there are so many that one must be repeated. */
  *#members(schema: DescMessage, text: string): Steps<Member[]> {
    const members: Member[] = [];
    let name: string | undefined;
    for (const item of itemsOf(text)) {
      if (item === undefined || this.#meter.isDue(item.end - item.start)) yield;
      if (item === undefined) continue;
      const value = text.slice(item.start, item.end);
      if (item.isName !== (name === undefined) || (item.isName && value[0] !== '"')) throw malformed();
      if (name === undefined) {
        name = JSON.parse(value);
        continue;
      }
      const field = fieldOf(schema, name, this.#rejects);
      if (field === undefined) JSON.parse(value);
      if (field !== undefined && members.push({ field, name, value }) > schema.fields.length) break;
      name = undefined;
    }
    return members;
  }

  *#list(field: DescField, text: string): Steps<Uint8Array[]> {
    const parts: Uint8Array[] = [];
    let [start, end] = [0, 0];
    const endRun = () => {
      if (end > start) parts.push(this.#field(field, text.slice(start, end)));
      start = end;
    };
    for (const item of itemsOf(text)) {
      if (item?.isName) throw malformed();
      if (item === undefined || item.end - start > this.#partMaxChars) {
        endRun();
        yield;
      }
      if (item === undefined) continue;
      if (item.end - item.start > this.#partMaxChars) {
        for (const part of yield* this.#value(field, text.slice(item.start, item.end))) parts.push(part);
      } else {
        if (start === end) start = item.start;
        end = item.end;
      }
    }
    endRun();
    return parts;
  }

  /** Converts the value of a singular field, or one element of a list. */
  *#value(field: DescField, text: string): Steps<Uint8Array[]> {
    if (this.#meter.isDue(text.length)) yield;
    if (text.length <= this.#partMaxChars || field.fieldKind === "map") return [this.#field(field, text)];
    if (text[0] === "{" && field.message !== undefined && !hasCustomJsonRepresentation(field.message)) {
      return delimited(field, yield* this.message(field.message, text));
    }
    if (!isText(field, text)) return [this.#field(field, this.#shortened(text))];
    const value: string = JSON.parse(text);
    yield;
    if (field.scalar === ScalarType.STRING) return [encoded(field, value)];
    const parts = yield* base64Parts(field, value, 8 * this.#partMaxChars);
    return byteLengthOf(parts) === 0 ? [encoded(field, "")] : delimited(field, parts);
  }

  #outline(field: DescField, text: string): string {
    return isText(field, text) ? '""' : this.#shortened(text);
  }

  /** A short value of the same type. */
  #shortened(text: string): string {
    if (text[0] === "{" || text[0] === "[") return text[0] === "{" ? "{}" : "[]";
    const value: unknown = JSON.parse(text);
    if (text.length <= excerptChars) return text;
    // Digits remain, because a long integer is an error even if its value is not.
    return typeof value === "string" ? JSON.stringify(value.slice(0, excerptChars)) : text.slice(0, excerptChars);
  }

  #field({ parent, name, number, fieldKind, message }: DescField, text: string): Uint8Array {
    const records = message === RecordSchema && number === 1 ? plainRecords(text) : undefined;
    if (records !== undefined) return records;
    return this.#part(parent, fieldKind === "list" ? `{"${name}":[${text}]}` : `{"${name}":${text}}`);
  }

  #part(schema: DescMessage, json: string): Uint8Array {
    checkTokens(schema, json, this.#rejects);
    return toBinary(schema, fromJsonString(schema, json, { ignoreUnknownFields: !this.#rejects }));
  }
}

function isText({ scalar }: DescField, json: string): boolean {
  return json[0] === '"' && (scalar === ScalarType.STRING || scalar === ScalarType.BYTES);
}

function encoded({ parent, name, fieldKind }: DescField, value: string): Uint8Array {
  return toBinary(parent, fromJson(parent, { [name]: fieldKind === "list" ? [value] : value }));
}

function delimited({ number }: DescField, parts: Uint8Array[]): Uint8Array[] {
  return [new BinaryWriter().tag(number, WireType.LengthDelimited).uint32(byteLengthOf(parts)).finish(), ...parts];
}

/** Like the library, this skips white space, and begins a new group of four characters after any padding. */
function* base64Parts(field: DescField, base64: string, stepChars: number): Steps<Uint8Array[]> {
  const parts: Uint8Array[] = [];
  let rest = "";
  for (let at = 0; at < base64.length; at += stepChars) {
    const text = rest + base64.slice(at, at + stepChars).replace(/[ \t\r\n]+/g, "");
    const unpadded = text.includes("=") ? text.length - text.lastIndexOf("=") - 1 : text.length;
    const end = text.length - (at + stepChars < base64.length ? unpadded % 4 : 0);
    rest = text.slice(end);
    try {
      parts.push(base64Decode(text.slice(0, end)));
    } catch {
      throw new Error(`cannot decode ${field} from JSON: invalid base64 string`);
    }
    yield;
  }
  return parts;
}

/** A name or a value, without the white space around it. */
interface Item {
  readonly start: number;
  readonly end: number;
  /** A colon follows. */
  readonly isName: boolean;
}

/** Yields the names and values of an object or a list, and undefined for a pause. */
function* itemsOf(text: string): Generator<Item | undefined> {
  const last = text.length - 1;
  let start = 0;
  let end = 0;
  let depth = 0;
  let isInString = false;
  for (let at = 1, count = 1; at < last; at++, count++) {
    if (count > scanStepChars) {
      count = 0;
      yield;
    }
    if (isInString) {
      at = text.indexOf('"', at);
      if (at < 0) throw malformed();
      let backslashes = 0;
      while (text.charCodeAt(at - 1 - backslashes) === backslash) if (++backslashes % scanStepChars === 0) yield;
      count += backslashes;
      isInString = backslashes % 2 === 1;
    } else {
      const code = text.charCodeAt(at);
      if (code === quote) isInString = true;
      else if (code === openBrace || code === openBracket) depth++;
      else if (code === closeBrace || code === closeBracket) depth--;
      else if (isJsonSpace(code)) continue;
      else if (depth === 0 && (code === comma || code === colon)) {
        if (start === 0) throw malformed();
        yield { start, end, isName: code === colon };
        start = 0;
        continue;
      }
      if (depth < 0) throw malformed();
      start ||= at;
    }
    end = at + 1;
  }
  const isClosed = text[last] === (text[0] === "{" ? "}" : "]") && depth === 0 && !isInString;
  if (!isClosed || (start === 0 && end > 0)) throw malformed();
  if (start > 0) yield { start, end, isName: false };
}

function* trimmed(text: string): Steps<string> {
  let [start, end] = [0, text.length];
  while (isJsonSpace(text.charCodeAt(start))) if (++start % scanStepChars === 0) yield;
  while (end > start && isJsonSpace(text.charCodeAt(end - 1))) if (--end % scanStepChars === 0) yield;
  return text.slice(start, end);
}

function malformed(): SyntaxError {
  return new SyntaxError("it is not valid JSON: a bracket, quote, comma, colon or value is missing or misplaced");
}
