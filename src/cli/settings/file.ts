/**
 * Reads the config file, which is a single YAML or JSON mapping. This module is loaded only with `--config`.
 * @module
 */
import * as fs from "node:fs";
import {
  type Document,
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  LineCounter,
  parseDocument,
  type YAMLError,
} from "yaml";
import { nearestName } from "../../base/nearest-name.ts";
import { codeOf } from "../../host/system-errors.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { onOneLine } from "../common/one-line.ts";
import { type Kind, kinds } from "./kinds.ts";
import { type Setting, settings } from "./schema.ts";
import { type FilePlace, type Given, placeText } from "./values.ts";

const fileMaxBytes = 1 << 20;

/** A setting in the file. */
export interface FileEntry {
  /** Position of the setting's name. */
  readonly place: FilePlace;
  /** Undefined if the value is empty or null. */
  readonly given: Given | readonly Given[] | undefined;
}

interface ParsedFile {
  readonly document: Document;
  /** Where a node of the document begins. */
  placeOf(node: unknown): FilePlace;
}

/**
 * @param namedBy The flag or variable that names the file.
 * @throws {CommandError} The file can't be read, is malformed, or has an unknown or a repeated name.
 */
export async function readSettingsFile(file: string, namedBy: string): Promise<Map<Setting, FileEntry>> {
  const parsed = parse(file, decode(await readBytes(file, namedBy)));
  const { contents } = parsed.document;
  const entries = new Map<Setting, FileEntry>();
  if (isEmpty(contents)) return entries;
  if (!isMap(contents)) {
    throw errorAt(
      parsed.placeOf(contents),
      'expected a line "name: value" for each setting, such as "log-level: debug"',
    );
  }
  for (const { key, value } of contents.items) {
    const place = parsed.placeOf(key);
    const setting = settingNamed(isScalar(key) ? String(key.value) : "", place, isMap(value));
    const earlier = entries.get(setting);
    if (earlier !== undefined) {
      throw errorAt(place, `${setting.name} is already set in line ${earlier.place.line}. Remove one of them`);
    }
    entries.set(setting, { place, given: givenOf(parsed, setting, value) });
  }
  return entries;
}

/** Also reads pipes, as in `--config <(…)`. */
async function readBytes(file: string, namedBy: string): Promise<Buffer> {
  const unreadable = (why: string) =>
    new CommandError(`cannot read the settings in ${file} (${namedBy}): ${why}.`, exitCodes.usage);
  const chunks: Buffer[] = [];
  let length = 0;
  try {
    for await (const chunk of fs.createReadStream(file)) {
      chunks.push(chunk);
      length += chunk.length;
      if (length > fileMaxBytes) break;
    }
  } catch (error) {
    throw unreadable(readFailures.get(codeOf(error) ?? "") ?? String(error));
  }
  if (length > fileMaxBytes) throw unreadable(`it has more than ${fileMaxBytes} bytes. Check the path`);
  return Buffer.concat(chunks);
}

const readFailures: ReadonlyMap<string, string> = new Map([
  ["ENOENT", "there is no such file. Check the path"],
  ["EISDIR", "it is a folder. Name a file"],
  ["EACCES", "this user may not read it. Check its owner and mode"],
]);

/**
 * Windows PowerShell writes UTF-16. As the YAML specification says, detect that encoding by the byte-order mark, or by
 * the zero byte of an initial ASCII character.
 */
function decode(bytes: Buffer): string {
  const [first, second] = bytes;
  const isBigEndian = first === 0 || (first === 0xfe && second === 0xff);
  const isUtf16 = isBigEndian || second === 0 || (first === 0xff && second === 0xfe);
  if (isBigEndian) bytes.subarray(0, bytes.length & ~1).swap16();
  return bytes
    .toString(isUtf16 ? "utf16le" : "utf8")
    .replace(/^\ufeff/, "")
    .replace(/\r\n?/g, "\n");
}

function parse(file: string, text: string): ParsedFile {
  const lineCounter = new LineCounter();
  // With the failsafe schema every value stays text, as in a flag: the node id 007 is not 7. `prettyErrors` is off,
  // because it quotes the source, which may contain secrets.
  const document = parseDocument(text, { schema: "failsafe", lineCounter, prettyErrors: false, uniqueKeys: false });
  const placeAt = (offset: number): FilePlace => {
    const { line, col } = lineCounter.linePos(offset);
    return { file, line, column: col };
  };
  const [error] = [...document.errors, ...document.warnings];
  if (error !== undefined) throw errorAt(placeAt(error.pos[0]), syntaxHint(error));
  return { document, placeOf: (node) => placeAt(isNode(node) ? (node.range?.[0] ?? 0) : 0) };
}

const quoteHint = "Put a value in quotes if it begins with one of * [ { & ! @ %, or has a colon before a space";

/** Replaces the library's messages, which may quote a secret value. */
function syntaxHint({ code }: YAMLError): string {
  if (code === "TAB_AS_INDENT") return "YAML allows no tabs at the beginning of a line. Use spaces";
  if (code === "MULTIPLE_DOCS") return "a second document begins here. Remove the line ---";
  return (
    `this is not valid YAML. Write "name: value", begin all names in the same column, and ` +
    `close quotes and brackets. ${quoteHint}`
  );
}

function settingNamed(given: string, place: FilePlace, isSection: boolean): Setting {
  // Accept underscores too, because error messages spell the names of limits that way.
  const name = given.trim().replaceAll("_", "-");
  const setting = settings.find((known) => known.name === name);
  if (setting !== undefined) return setting;
  const nearest = nearestName(
    given,
    settings.map((known) => known.name),
  );
  const hints = [
    ...(isSection ? ["The file has no sections: write each setting at the top level"] : []),
    nearest === undefined ? '"tailrace config show" lists all settings' : `Did you mean ${nearest}?`,
  ];
  throw errorAt(place, `there is no setting '${onOneLine(given).slice(0, 100)}'. ${hints.join(". ")}`);
}

function givenOf(parsed: ParsedFile, setting: Setting, value: unknown): FileEntry["given"] {
  const kind: Kind = kinds[setting.kind];
  const resolved = (node: unknown) => (isAlias(node) ? (node.resolve(parsed.document) ?? node) : node);
  const scalar = (node: unknown): Given => {
    const place = parsed.placeOf(node);
    const target = resolved(node);
    if (!isScalar(target)) {
      throw errorAt(place, `${setting.name} takes ${kind.isList ? "a list of values" : "one value"}. ${quoteHint}`);
    }
    const text = String(target.value ?? "").trim();
    if (text.includes("\ufffd")) throw errorAt(place, `${setting.name} is not valid UTF-8. Save the file as UTF-8`);
    return { text, source: { kind: "file", place } };
  };
  const target = resolved(value);
  if (isEmpty(target)) return undefined;
  return kind.isList && isSeq(target) ? target.items.map(scalar) : scalar(value);
}

/** Like an empty variable, an empty value counts as not set: templates often produce empty values. */
function isEmpty(node: unknown): boolean {
  if (!isScalar(node)) return node === null;
  const text = String(node.value ?? "");
  return text === "" || (node.type === "PLAIN" && /^(~|null|Null|NULL)$/.test(text));
}

function errorAt(place: FilePlace, text: string): CommandError {
  return new CommandError(`${placeText(place)}: ${text}${text.endsWith("?") ? "" : "."}`, exitCodes.usage);
}
