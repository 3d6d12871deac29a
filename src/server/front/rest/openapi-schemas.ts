/**
 * JSON schemas of the bodies of the REST interface. Those of protobuf messages are derived from their descriptors.
 * @module
 */

import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { ErrorDetailSchema, ReasonSchema } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import { AppendResponseSchema, ReadResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import {
  SetSnapshotResponseSchema,
  StreamSchema,
  StreamSettingsSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { type MessageRoute, messageRoutes } from "./message-route.ts";

export type Schema = Readonly<Record<string, unknown>>;

export const text: Schema = { type: "string" };
/** 64-bit numbers are strings, since JSON parsers round numbers above 2^53. */
export const digits: Schema = { type: "string", pattern: "^[0-9]+$" };
const base64: Schema = { type: "string", contentEncoding: "base64" };
const time: Schema = { type: "string", format: "date-time" };

export function ref(name: string): Schema {
  return { $ref: `#/components/schemas/${name}` };
}

const messages = [
  ReadResponseSchema,
  SetSnapshotResponseSchema,
  ...messageRoutes.flatMap((route) => [bodySchemaOf(route) ?? [], responseSchemaOf(route)].flat()),
  ErrorDetailSchema,
];

export function bodySchemaOf({ method, rest }: MessageRoute): DescMessage | undefined {
  return rest.body && (rest.body === "request" ? method.input : StreamSettingsSchema);
}

export function responseSchemaOf({ method, rest }: MessageRoute): DescMessage {
  return rest.response === "stream" ? StreamSchema : method.output;
}

/** All schemas, by their names. */
export function allSchemas(): Record<string, Schema> {
  const schemas: Record<string, Schema> = {};
  const add = (message: DescMessage) => {
    if (message.name in schemas || message.typeName.startsWith("google.")) return;
    schemas[message.name] = object(propertiesOf(message));
    for (const field of message.fields) if (field.message !== undefined) add(field.message);
  };
  for (const message of messages) add(message);
  const { batches: _, ...positions } = propertiesOf(ReadResponseSchema);
  const counts = { recordCount: digits, batchCount: digits, withoutKey: digits, withoutTime: digits };
  return {
    ...schemas,
    Receipt: object({ ...propertiesOf(AppendResponseSchema), ...counts }, ["streamId", "duplicate"]),
    RecordList: object({ records: { type: "array", items: ref("JsonRecord") }, ...positions }, ["records"]),
    JsonRecord: jsonRecord,
    Problem: problem,
  };
}

const jsonRecord = object(
  {
    stream: { ...text, description: "Present only in Server-Sent Events" },
    offset: digits,
    time: { ...time, description: "The record's own time, or else the time of its append" },
    appendTime: { ...time, description: "Present only if the record has its own time" },
    key: text,
    keyBase64: { ...base64, description: "Replaces key if the key is not UTF-8" },
    value: { description: "Text, JSON or Base64, depending on the parameter `values`" },
    valueText: { ...text, description: "Replaces value if JSON was requested but the value is not JSON" },
    valueBase64: { ...base64, description: "Replaces value if the value is not UTF-8" },
    headers: { type: "array", items: object({ name: text, value: text, valueBase64: base64 }, ["name"]) },
  },
  ["offset", "time"],
);

const problem = object(
  {
    type: { type: "string", format: "uri" },
    title: text,
    status: { type: "integer" },
    code: { ...text, description: "The gRPC status code, in Connect's spelling" },
    reason: { type: "string", enum: ReasonSchema.values.map(({ name }) => name) },
    message: { ...text, description: "What failed, and why" },
    hint: { ...text, description: "What to do" },
    detail: ref("ErrorDetail"),
  },
  ["type", "title", "status", "code", "reason", "message", "hint"],
);

function object(properties: Readonly<Record<string, Schema>>, required?: readonly string[]): Schema {
  return required === undefined ? { type: "object", properties } : { type: "object", properties, required };
}

function propertiesOf({ fields }: DescMessage): Record<string, Schema> {
  return Object.fromEntries(fields.map((field) => [field.jsonName, schemaOf(field)]));
}

function schemaOf(field: DescField): Schema {
  const element = elementOf(field);
  if (field.fieldKind === "list") return { type: "array", items: element };
  return field.fieldKind === "map" ? { type: "object", additionalProperties: element } : element;
}

function elementOf({ message, enum: choices, scalar }: DescField): Schema {
  if (message !== undefined) return message.typeName === "google.protobuf.Timestamp" ? time : ref(message.name);
  if (choices !== undefined) return { type: "string", enum: choices.values.map(({ name }) => name) };
  switch (scalar) {
    case ScalarType.STRING:
      return text;
    case ScalarType.BYTES:
      return base64;
    case ScalarType.BOOL:
      return { type: "boolean" };
    case ScalarType.UINT64:
      return digits;
    case ScalarType.INT64:
    case ScalarType.SINT64:
      return { type: "string", pattern: "^-?[0-9]+$" };
    case ScalarType.DOUBLE:
    case ScalarType.FLOAT:
      return { type: "number" };
    default:
      return { type: "integer" };
  }
}
