/**
 * Descriptors of AppendRequest and AppendStreamRequest without their field 1 (`records`), for the server. With these
 * descriptors, protobuf-es keeps the records undecoded among the unknown fields, so their bytes can be stored
 * unchanged.
 * @module
 */
import { createFileRegistry, type DescMessage, type FileRegistry, type Message } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import { present } from "../base/assert.ts";
import { recordsTag } from "../model/records.ts";
import {
  AppendRequestSchema,
  AppendStreamRequestSchema,
  file_tailrace_v1_log,
  LogService,
} from "./gen/tailrace/v1/log_pb.ts";
import { malformedRequest } from "./split-records.ts";

const recordsField = recordsTag >>> 3;

const messages = withoutRecords();

/** Append and AppendStream, with request descriptors that lack `records`. The responses are unchanged. */
export const appendMethod = { ...LogService.method.append, input: messageOf(AppendRequestSchema) };
export const appendStreamMethod = { ...LogService.method.appendStream, input: messageOf(AppendStreamRequestSchema) };

/**
 * Returns the records of a request to `appendMethod` or `appendStreamMethod` as a serialized `Records` message, without
 * validating them. They aren't copied if they are contiguous, which is how every protobuf library writes them.
 * @throws {TailraceError} `invalid_field` if field 1 has another wire type.
 */
export function undecodedRecords(request: Message): Uint8Array {
  const fields = (request.$unknown ?? []).filter(({ no }) => no === recordsField);
  const [first] = fields;
  if (first === undefined) return new Uint8Array(0);
  let bytes = 0;
  for (const { wireType, data } of fields) {
    if (wireType !== WireType.LengthDelimited) throw malformedRequest("its records field does not contain messages");
    bytes += 1 + data.length;
  }
  const head = new Uint8Array(first.data.buffer, first.data.byteOffset - 1, 1);
  let end = head.byteOffset;
  const isContiguous = fields.every(({ data }) => {
    const follows = data.buffer === head.buffer && data.byteOffset === end + 1;
    end = data.byteOffset + data.length;
    return follows;
  });
  if (isContiguous) return new Uint8Array(head.buffer, head.byteOffset, bytes);
  const joined = new Uint8Array(bytes);
  let at = 0;
  for (const { data } of fields) {
    joined[at] = recordsTag;
    joined.set(data, at + 1);
    at += 1 + data.length;
  }
  return joined;
}

function withoutRecords(): FileRegistry {
  const { proto } = file_tailrace_v1_log;
  const messageType = proto.messageType.map((message) => {
    const isAppend = message.name === AppendRequestSchema.name || message.name === AppendStreamRequestSchema.name;
    return isAppend ? { ...message, field: message.field.filter(({ number }) => number !== recordsField) } : message;
  });
  const dependencies = new Map(
    file_tailrace_v1_log.dependencies.map((dependency) => [`${dependency.name}.proto`, dependency]),
  );
  return createFileRegistry({ ...proto, messageType }, (name) => dependencies.get(name));
}

function messageOf({ typeName }: DescMessage): DescMessage {
  return present(messages.getMessage(typeName), "a request message is missing from the descriptor of log.proto");
}
