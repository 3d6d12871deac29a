/**
 * Parses receipts: the responses to appends, which can prove later that the records are still stored.
 * @module
 */
import { decodeText } from "../../base/text-file.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { cannotRead, readAtMost, standardInput } from "../common/input-file.ts";

/** The response to an append. */
export interface Receipt {
  readonly streamId: number;
  readonly index: number;
  readonly nextOffset: number;
  /** 32 bytes. */
  readonly digest: Uint8Array;
}

/** Maximum size of the receipts, in a file or on standard input. */
const fileMaxBytes = 256 << 20;

/**
 * Reads a sequence or an array of JSON objects. Field names may be those of `append --json`, of an HTTP response, or of
 * the proto. Other fields are ignored.
 * @param path `-` is standard input.
 * @throws {CommandError} An object is not a receipt.
 */
export function readReceipts(path: string): Receipt[] {
  const text = textOf(path);
  const list = listOf(text);
  const receipts =
    list?.map((value, at) => parseReceipt(value, `${path}, entry ${at + 1},`)) ??
    objectsOf(text).map(({ json, line }) => parseReceipt(parsed(json), `${path}, line ${line},`));
  if (receipts.length === 0) {
    throw new CommandError(`${path} has no receipt. Give the output of "tailrace append --json".`, exitCodes.usage);
  }
  return receipts.sort((a, b) => a.index - b.index);
}

function textOf(path: string): string {
  const name = path === "-" ? "standard input" : path;
  let bytes: Uint8Array;
  try {
    bytes = readAtMost(path === "-" ? standardInput : path, fileMaxBytes + 1);
  } catch (error) {
    throw cannotRead(name, error, exitCodes.usage);
  }
  if (bytes.length <= fileMaxBytes) return decodeText(bytes);
  const message = `cannot read ${name}: it is larger than ${fileMaxBytes} bytes. Verify fewer receipts at a time.`;
  throw new CommandError(message, exitCodes.usage);
}

function listOf(text: string): unknown[] | undefined {
  if (!/^\s*\[/.test(text)) return undefined;
  const value = parsed(text);
  return Array.isArray(value) ? value : undefined;
}

/** Matches a JSON string (braces in it don't count), a brace, other text up to the end of its line, or a line break. */
const jsonParts = /"(?:[^"\\]|\\.)*"|[{}]|[^\s{}"][^\n\r{}"]*|\r\n?|\n/gs;

/**
 * Splits a text into its JSON objects, each with the line on which it begins. Text between objects is returned as
 * separate entries.
 */
function objectsOf(text: string): { readonly json: string; readonly line: number }[] {
  const objects: { json: string; line: number }[] = [];
  let [depth, start, line, startLine] = [0, 0, 1, 1];
  for (const { 0: part, index } of text.matchAll(jsonParts)) {
    if (/^[\r\n]/.test(part)) {
      line++;
      continue;
    }
    if (depth === 0) [start, startLine] = [index, line];
    if (part === "{") depth++;
    if (part === "}") depth--;
    if (depth <= 0) {
      objects.push({ json: text.slice(start, index + part.length), line: startLine });
      depth = 0;
    }
  }
  if (depth > 0) objects.push({ json: text.slice(start), line: startLine });
  return objects;
}

function parsed(json: string): unknown {
  try {
    return JSON.parse(json);
  } catch {
    return undefined; // The caller reports invalid JSON as "not a JSON object".
  }
}

function parseReceipt(value: unknown, place: string): Receipt {
  if (typeof value !== "object" || value === null) throw noReceipt(place, "it is not a JSON object");
  const members = new Map<string, unknown>(Object.entries(value));
  const number = (...names: string[]): number => {
    const found = Number(names.map((name) => members.get(name)).find((member) => member !== undefined) ?? Number.NaN);
    if (!Number.isSafeInteger(found) || found < 0) throw noReceipt(place, `it has no ${names[0]}`);
    return found;
  };
  const streamId = number("stream_id", "streamId");
  const index = number("index");
  const nextOffset = number("next_offset", "nextOffset");
  const digest = digestOf(members.get("digest"));
  if (digest === undefined) throw noReceipt(place, "it has no digest of 32 bytes, in hexadecimal or base64");
  return { streamId, index, nextOffset, digest };
}

/** 32 bytes in hexadecimal or base64. */
function digestOf(text: unknown): Uint8Array | undefined {
  if (typeof text !== "string") return undefined;
  const bytes = Buffer.from(text, /^[0-9a-f]{64}$/i.test(text) ? "hex" : "base64");
  return bytes.length === 32 ? bytes : undefined;
}

function noReceipt(place: string, why: string): CommandError {
  const form = `{"stream_id":2,"index":7,"next_offset":40,"digest":"..."}`;
  return new CommandError(`${place} is not a receipt: ${why}. Give JSON of the form ${form}.`, exitCodes.usage);
}
