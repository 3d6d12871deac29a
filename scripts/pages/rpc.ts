/**
 * The page of all RPCs and messages, from the descriptors and comments that reflection serves.
 * @module
 */
import {
  type DescEnum,
  type DescField,
  type DescFile,
  type DescMessage,
  type DescService,
  fromBinary,
  ScalarType,
} from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { present } from "../../src/base/assert.ts";
import { apiServices } from "../../src/server/front/rpc/public-services.ts";
import { filesByName } from "../../src/server/front/rpc/schema-files.ts";
import { file_tailrace_v1_error } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { generatedPage, inline, table } from "./markdown.ts";

/** Returns the comment of the element at a path of field numbers and indexes, as in `SourceCodeInfo`. */
type Comments = (...path: number[]) => string;

/** Field numbers of descriptor.proto. `members` is the same for methods, fields and enum values. */
const numbers = { messages: 4, enums: 5, services: 6, members: 2, nestedMessages: 3, nestedEnums: 4 };
const ownPackage = "tailrace.v1";

export function rpcPage(): string {
  const withImports = apiServices.flatMap(({ file }) => [file, ...file.dependencies]);
  const files = [...new Set([...withImports, file_tailrace_v1_error])].filter(isOwn);
  return generatedPage("proto/tailrace/v1", [
    "# RPCs",
    "These services are in the package `tailrace.v1`, and are served by [gRPC, gRPC-Web and Connect](grpc.md). In JSON, the " +
      "names of fields are in camel case. [Access policy](access.md#operations) has the permission that each RPC needs.",
    ...files.flatMap((file) => file.services.flatMap((service, at) => serviceOf(service, at, commentsOf(file)))),
    "## Messages",
    ...files.flatMap((file) => typesOf(file.messages, file.enums, commentsOf(file), numbers.messages, numbers.enums)),
  ]);
}

function isOwn({ proto }: DescFile): boolean {
  return proto.package === ownPackage;
}

function commentsOf({ proto }: DescFile): Comments {
  const { descriptor } = present(filesByName.get(proto.name), "reflection serves each public file");
  const locations = fromBinary(FileDescriptorProtoSchema, descriptor).sourceCodeInfo?.location ?? [];
  const comments = new Map(locations.map(({ path, leadingComments }) => [path.join(), leadingComments]));
  return (...path) => comments.get(path.join()) ?? "";
}

function serviceOf({ name, methods }: DescService, at: number, comments: Comments): string[] {
  const rows = methods.map(({ name: method, methodKind, input, output }, index) => [
    `\`${method}\``,
    `${methodKind === "bidi_streaming" ? "stream of " : ""}${linkTo(input)}`,
    `${methodKind === "unary" ? "" : "stream of "}${linkTo(output)}`,
    inline(comments(numbers.services, at, numbers.members, index)),
  ]);
  return [`## ${name}`, prose(comments(numbers.services, at)), table(["RPC", "request", "response", "meaning"], rows)];
}

function typesOf(
  messages: readonly DescMessage[],
  enums: readonly DescEnum[],
  comments: Comments,
  messagesNumber: number,
  enumsNumber: number,
): string[] {
  const within = (number: number, at: number): Comments => comments.bind(undefined, number, at);
  return [
    ...messages.flatMap((message, at) => messageOf(message, within(messagesNumber, at))),
    ...enums.flatMap((type, at) => enumOf(type, within(enumsNumber, at))),
  ];
}

function messageOf(message: DescMessage, comments: Comments): string[] {
  const rows = message.fields.map((field, at) => [
    `\`${field.name}\``,
    typeOf(field),
    inline(comments(numbers.members, at)),
  ]);
  return [
    `### ${nameOf(message)}`,
    prose(comments()),
    table(["field", "type", "meaning"], rows) || "No fields.",
    ...typesOf(message.nestedMessages, message.nestedEnums, comments, numbers.nestedMessages, numbers.nestedEnums),
  ];
}

function enumOf(type: DescEnum, comments: Comments): string[] {
  const rows = type.values.map(({ name }, at) => [`\`${name}\``, inline(comments(numbers.members, at))]);
  return [`### ${nameOf(type)}`, prose(comments()), table(["value", "meaning"], rows)];
}

/** A comment as Markdown. Its lists stay lists. */
function prose(comment: string): string {
  return comment
    .split(/^(?= - )/m)
    .map(inline)
    .join("\n");
}

function typeOf(field: DescField): string {
  const named = field.message ?? field.enum;
  const type = named ? linkTo(named) : scalarName(field.scalar);
  if (field.fieldKind === "map") return `map of ${scalarName(field.mapKey)} to ${type}`;
  if (field.fieldKind === "list") return `list of ${type}`;
  if (field.oneof) return `${type}, one of \`${field.oneof.name}\``;
  return field.proto.proto3Optional ? `optional ${type}` : type;
}

function scalarName(scalar: ScalarType | undefined): string {
  return ScalarType[present(scalar, "a field without a named type is a scalar")].toLowerCase();
}

function linkTo(type: DescMessage | DescEnum): string {
  const name = nameOf(type);
  return isOwn(type.file) ? `[${name}](#${name.toLowerCase().replaceAll(".", "")})` : name;
}

function nameOf({ typeName }: DescMessage | DescEnum): string {
  return typeName.replace(`${ownPackage}.`, "");
}
