/**
 * Parses and formats the value of one setting, and describes its source.
 * @module
 */
import * as path from "node:path";
import { InvalidArgumentError } from "commander";
import { withoutUrlSecrets } from "../../model/redact.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { onOneLine } from "../common/one-line.ts";
import { type Kind, kinds, type Value } from "./kinds.ts";
import type { Entry, Setting } from "./schema.ts";

export interface FilePlace {
  readonly file: string;
  /** Line and column start at 1. */
  readonly line: number;
  readonly column: number;
}

/** `name` is set if the value comes from a variable other than the setting's own. */
export type Source =
  | { readonly kind: "flag" | "variable" | "default"; readonly name?: string }
  | { readonly kind: "file"; readonly place: FilePlace };

/** Text that a user gave for a setting, or for one item of a list. */
export interface Given {
  readonly text: string;
  readonly source: Source;
}

/** An invalid value of a setting. */
export class InvalidValue extends CommandError {
  /** The message without the hint. It names the source of the value. */
  readonly what: string;
  readonly hint: string;

  constructor(what: string, hint: string, exitCode: number) {
    super(`${what}. ${hint}`, exitCode);
    this.what = what;
    this.hint = hint;
  }
}

const hidden = "***";
const quotedMaxChars = 200;

/**
 * @param given The text of the value, or an array with the items of a YAML sequence.
 * @returns Undefined for an empty list that counts as not set.
 * @throws {CommandError} The value is invalid. The message names its source.
 */
export function parseValue(setting: Setting, given: Given | readonly Given[]): Value | undefined {
  const kind: Kind = kinds[setting.kind];
  if (!kind.isList && "text" in given) return parseOne(setting, given.text, given);
  const items =
    "text" in given
      ? given.text.split(",").map((item) => parseOne(setting, item.trim(), given))
      : given.map((item) => parseOne(setting, item.text, item));
  return items.length > 0 || kind.keepsEmpty ? items.map(String) : undefined;
}

function parseOne(setting: Setting, text: string, given: Given): Value {
  if (setting.takesNone && (text === "none" || text === "0")) return 0;
  const { choices, min = 0, max = Number.MAX_SAFE_INTEGER } = setting;
  const kind: Kind = kinds[setting.kind];
  let value: Value;
  try {
    value = kind.parse(text, given.source.kind === "file" ? path.dirname(given.source.place.file) : undefined);
  } catch (error) {
    if (!(error instanceof InvalidArgumentError)) throw error;
    throw invalid(setting, given, error.message);
  }
  if (choices?.includes(String(value)) === false)
    throw invalid(setting, given, `Allowed choices are ${choices.join(", ")}.`);
  if (typeof value !== "number" || (value >= min && value <= max)) return value;
  if (value === 0 && setting.takesNone) return value;
  const [lowest, highest] = [min, max].map((bound) => formatValue(setting, bound));
  const range = setting.max === undefined && value < min ? `${lowest} or more` : `${lowest} to ${highest}`;
  // Scripts rely on exit code 1, not 2, for a number that is out of range.
  throw invalid(setting, given, `Give ${range}${setting.takesNone ? ", or none" : ""}.`, exitCodes.failed);
}

function invalid(setting: Setting, { text, source }: Given, hint: string, exitCode: number = exitCodes.usage): Error {
  const shown = setting.isSecret ? hidden : onOneLine(withoutUrlSecrets(text)).slice(0, quotedMaxChars);
  // A hint may quote a part of the value.
  const safeHint = onOneLine(withoutUrlSecrets(hint));
  switch (source.kind) {
    case "flag": {
      // The same wording as Commander uses for the flags of other commands.
      const what = `option '${flagOf(setting)}' argument '${shown}' is invalid`;
      return new InvalidValue(what, `${safeHint} Add --help for usage.`, exitCode);
    }
    case "variable":
      return new InvalidValue(`the variable ${sourceText(setting, source)} can't be '${shown}'`, safeHint, exitCode);
    case "file":
      return new InvalidValue(`${placeText(source.place)}: ${setting.name} can't be '${shown}'`, safeHint, exitCode);
    case "default":
      return new Error(`The default of ${setting.name} is invalid. ${hint}`);
  }
}

/** A value as a user would write it, without secrets. */
export function formatValue(setting: Entry, value: Value): string {
  if (setting.isSecret) return hidden;
  if (setting.takesNone && value === 0) return "none";
  const kind: Kind = kinds[setting.kind];
  return withoutUrlSecrets(kind.format?.(value) ?? String(value));
}

/** A value for JSON, without secrets. */
export function publicValue(setting: Entry, value: Value): Value {
  if (setting.isSecret) return hidden;
  if (typeof value === "object") return value.map(withoutUrlSecrets);
  return typeof value === "string" ? withoutUrlSecrets(value) : value;
}

/** The flag with its placeholder, such as `--data <folder>`. */
export function flagOf({ name, kind, placeholder }: Setting): string {
  const shown = placeholder ?? kinds[kind].placeholder;
  return shown === undefined ? `--${name}` : `--${name} <${shown}>`;
}

/** Names the source of a value: the flag, the variable, the position in the file, or `default`. */
export function sourceText(setting: Setting, source: Source): string {
  switch (source.kind) {
    case "flag":
      return `--${setting.name}`;
    case "variable":
      return source.name ?? setting.variable;
    case "file":
      return placeText(source.place);
    case "default":
      return "default";
  }
}

/** `FILE:LINE:COLUMN`, which editors and terminals turn into a link. */
export function placeText({ file, line, column }: FilePlace): string {
  return `${file}:${line}:${column}`;
}
