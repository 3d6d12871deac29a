/**
 * Checks whether splitting an input at newlines does what the user means.
 * @module
 */
import { hasOnlyCarriageReturns, jsonMisshape, type Misshape, misshapeTexts } from "../../base/line-shape.ts";
import { wideEncoding } from "../../base/text-file.ts";
import { CommandError } from "../common/exit.ts";

const converters: Readonly<Record<Misshape, string>> = {
  array: "jq -c '.[]' FILE",
  indented: "jq -c . FILE",
  "carriage returns": "tr '\\r' '\\n' < FILE",
};

/**
 * Returns a warning if the lines are probably not the records that the user wants. They are appended all the same,
 * because any file can be stored and read back byte for byte.
 * @param hasFields Keys or times are taken from the lines, so each line must be a JSON object.
 * @throws {CommandError} The input can't be split, or its lines can't have the fields.
 */
export function checkShape(name: string, head: Uint8Array, hasFields: boolean): string | undefined {
  // UTF-16 and UTF-32 have newlines of several bytes, so records would begin or end in the middle of a character.
  const encoding = wideEncoding(head);
  if (encoding) {
    const hint = `Convert it first: iconv -f ${encoding} -t UTF-8 FILE | tailrace append STREAM`;
    throw new CommandError(`cannot split ${name} into lines: it is ${encoding} text. ${hint}.`);
  }
  const shape = jsonMisshape(head, hasFields) ?? (hasOnlyCarriageReturns(head) ? "carriage returns" : undefined);
  if (shape === undefined) return undefined;
  const command = `${converters[shape]} | tailrace append STREAM`;
  if (hasFields) {
    throw new CommandError(
      `cannot take fields from ${name}: it ${misshapeTexts[shape]}. Convert it first: ${command}.`,
    );
  }
  return `${name} ${misshapeTexts[shape]}. It is split at newlines only. For one record per item, use: ${command}`;
}
