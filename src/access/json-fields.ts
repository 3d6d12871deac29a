/**
 * Reads the parts of a parsed policy or scope. Each function throws `invalid_field`, naming the field.
 * @module
 */
import { invalidField } from "../model/errors.ts";

/** Returns the fields of an object. If `known` is given, rejects any field that is not listed in it. */
export function fieldsOf(value: unknown, field: string, known?: readonly string[]): Readonly<Record<string, unknown>> {
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    throw invalidField(field, `it is ${kindOf(value)}, not an object`, "Write it in braces, {...}");
  }
  const unknown = known && Object.keys(value).find((name) => !known.includes(name));
  if (unknown !== undefined) {
    throw invalidField(field, `it has an unknown field ${shown(unknown)}`, `Use only ${known?.join(", ")}`);
  }
  return value as Readonly<Record<string, unknown>>;
}

export function textsOf(
  value: unknown,
  field: string,
  check: (text: string, field: string) => void,
): readonly string[] {
  return listOf(value, field).map((item, at) => {
    const text = textOf(item, `${field}[${at}]`);
    check(text, `${field}[${at}]`);
    return text;
  });
}

/** `null` is an empty list, because Go writes one so. */
export function listOf(value: unknown, field: string): readonly unknown[] {
  if (value === null || Array.isArray(value)) return value ?? [];
  throw invalidField(field, `it is ${kindOf(value)}, not a list`, "Write it in brackets, [...]");
}

export function textOf(value: unknown, field: string): string {
  if (typeof value === "string") return value;
  throw invalidField(field, `it is ${kindOf(value)}, not text`, 'Write it in quotes, "..."');
}

/** False if the field is absent. */
export function flagOf(value: unknown, field: string): boolean {
  if (value === undefined || value === null || typeof value === "boolean") return value === true;
  throw invalidField(field, `it is ${kindOf(value)}, not true or false`, "Write it without quotes");
}

/** Quotes the start of a text, for an error message. */
export function shown(text: string): string {
  return JSON.stringify(text.slice(0, 80));
}

function kindOf(value: unknown): string {
  if (value === undefined) return "missing";
  if (value === null) return "null";
  if (Array.isArray(value)) return "a list";
  return typeof value === "object" ? "an object" : `a ${typeof value}`;
}
