/**
 * The .proto files of the public services, as reflection sends them. Loaded by the first reflection call.
 * @module
 */
import { create, type DescEnum, type DescFile, fromBinary, toBinary } from "@bufbuild/protobuf";
import { nestedTypes } from "@bufbuild/protobuf/reflect";
import { base64Decode } from "@bufbuild/protobuf/wire";
import { FileDescriptorProtoSchema, SourceCodeInfoSchema } from "@bufbuild/protobuf/wkt";
import { comments } from "../../../wire/gen/comments.ts";
import { file_tailrace_v1_error } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import { apiServices, standardServices } from "./public-services.ts";

export interface SchemaFile {
  /** A serialized FileDescriptorProto. */
  readonly descriptor: Uint8Array;
  readonly imports: readonly SchemaFile[];
}

/** The files by path, such as `tailrace/v1/log.proto`. */
export const filesByName = new Map<string, SchemaFile>();
/** The files by the full name of each symbol that they declare, such as `tailrace.v1.LogService.Append`. */
export const filesBySymbol = new Map<string, SchemaFile>();

for (const { file } of [...apiServices, ...standardServices]) add(file);
// No service imports this file, but tools need it to show the details of errors.
add(file_tailrace_v1_error);

function add(file: DescFile): SchemaFile {
  const known = filesByName.get(file.proto.name);
  if (known !== undefined) return known;
  const added = { descriptor: descriptorOf(file), imports: file.dependencies.map(add) };
  filesByName.set(file.proto.name, added);
  for (const symbol of symbolsOf(file)) filesBySymbol.set(symbol, added);
  return added;
}

function descriptorOf({ proto }: DescFile): Uint8Array {
  // In the built package, `proto` consists of plain objects. Without the type name, `create` makes messages of them.
  const { $typeName, ...fields } = proto;
  const commented = create(FileDescriptorProtoSchema, fields);
  const text = comments.get(proto.name);
  if (text !== undefined) commented.sourceCodeInfo = fromBinary(SourceCodeInfoSchema, base64Decode(text));
  return toBinary(FileDescriptorProtoSchema, commented);
}

function* symbolsOf(file: DescFile): Generator<string> {
  for (const type of nestedTypes(file)) {
    yield type.typeName;
    if (type.kind === "service") yield* within(type.typeName, type.methods);
    if (type.kind === "message") yield* within(type.typeName, [...type.fields, ...type.oneofs]);
    if (type.kind === "enum") yield* within(scopeOf(type), type.values);
  }
}

function within(scope: string, members: readonly { readonly name: string }[]): string[] {
  return members.map(({ name }) => `${scope}.${name}`);
}

/** As in C++, the values of an enum belong to the scope that contains the enum, not to the enum itself. */
function scopeOf({ parent, file }: DescEnum): string {
  return parent?.typeName ?? file.proto.package;
}
