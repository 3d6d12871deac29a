/**
 * Codecs, which convert between values and the bytes of records.
 * @module
 */
import { create, type DescMessage, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";

/** Translates between the values of a stream and the bytes of its records. */
export interface Codec<In, Out = In> {
  encode(value: In): Uint8Array | Promise<Uint8Array>;
  /** @throws {Error} The bytes are not a valid encoding. */
  decode(bytes: Uint8Array): Out | Promise<Out>;
}

/** A validator that implements Standard Schema (standardschema.dev), as Zod, Valibot and ArkType do. */
export interface StandardSchema<In, Out> {
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => Validated<Out> | Promise<Validated<Out>>;
    readonly types?: { readonly input: In; readonly output: Out } | undefined;
  };
}

type Validated<Out> =
  | { readonly value: Out; readonly issues?: undefined }
  | { readonly issues: readonly { readonly message: string; readonly path?: readonly PathPart[] | undefined }[] };

type PathPart = PropertyKey | { readonly key: PropertyKey };

/** Passes bytes through unchanged. */
export const bytes: Codec<Uint8Array> = {
  encode: (value) => value,
  decode: (value) => value,
};

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Text in UTF-8. */
export const text: Codec<string> = {
  encode(value) {
    if (typeof value !== "string")
      throw new TypeError(`The text codec takes strings, not type ${typeof value}: use json()`);
    return encoder.encode(value);
  },
  decode: (value) => decoder.decode(value),
};

/**
 * The codec for one sequence of writes. UTF-8 can't encode half of a surrogate pair, so a first half at the end of a
 * text moves to the record that begins with the second half.
 */
export function forWrites<In, Out>(codec: Codec<In, Out>): Codec<In, Out> {
  if ((codec as unknown) !== text) return codec;
  let half = "";
  const encode = (value: unknown) => {
    if (typeof value !== "string" || value === "") return text.encode(value as string);
    // A used half is kept, because the caller may repeat an append that has failed.
    if ((value.charCodeAt(0) & 0xfc00) !== 0xdc00) half = "";
    const joined = half + value;
    if ((value.charCodeAt(value.length - 1) & 0xfc00) !== 0xd800) return text.encode(joined);
    half = value.slice(-1);
    return text.encode(joined.slice(0, -1));
  };
  return { ...codec, encode };
}

/**
 * Values as JSON.
 * @param schema Checks values before they are appended and after they are read. Without a schema, the type is not
 * checked at run time.
 */
export function json<Value>(): Codec<Value>;
export function json<In, Out>(schema: StandardSchema<In, Out>): Codec<In, Out>;
export function json<In, Out>(schema?: StandardSchema<In, Out>): Codec<In, Out> {
  const write = (value: unknown) => {
    const written: string | undefined = JSON.stringify(value);
    if (written === undefined) throw new TypeError(`JSON cannot encode type ${typeof value}`);
    return text.encode(written);
  };
  const parse = (read: Uint8Array) => JSON.parse(text.decode(read) as string);
  if (schema === undefined) return { encode: write, decode: parse };
  return {
    // Validate the value after a round trip through JSON, as readers will see it: a Date becomes a string.
    encode(value) {
      const written = write(value) as Uint8Array;
      return then(validate(schema, parse(written)), () => written);
    },
    decode: (read) => validate(schema, parse(read)),
  };
}

/** Protobuf messages. */
export function protobuf<Schema extends DescMessage>(
  schema: Schema,
): Codec<MessageInitShape<Schema>, MessageOf<Schema>> {
  return {
    encode: (value) => toBinary(schema, create(schema, value)),
    decode: (read) => fromBinary(schema, read) as MessageOf<Schema>,
  };
}

type MessageOf<Schema extends DescMessage> = ReturnType<typeof fromBinary<Schema>>;

function validate<In, Out>(schema: StandardSchema<In, Out>, value: unknown): Out | Promise<Out> {
  return then(schema["~standard"].validate(value), (result) => {
    if (result.issues === undefined) return result.value;
    throw new TypeError(result.issues.map(({ message, path = [] }) => at(path) + message).join("; "));
  });
}

function at(path: readonly PathPart[]): string {
  const keys = path.map((part) => String(typeof part === "object" ? part.key : part));
  return keys.length === 0 ? "" : `${keys.join(".")}: `;
}

/** Calls `next` synchronously unless the value is a promise. */
function then<A, B>(value: A | Promise<A>, next: (value: A) => B | Promise<B>): B | Promise<B> {
  return value instanceof Promise ? value.then(next) : next(value);
}
