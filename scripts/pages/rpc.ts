/**
 * The tables of all RPCs, from the comments that reflection serves and the permissions that the operations declare.
 * @module
 */
import { type DescMethod, type DescService, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { present } from "../../src/base/assert.ts";
import { apiServices } from "../../src/server/front/rpc/public-services.ts";
import { filesByName } from "../../src/server/front/rpc/schema-files.ts";
import { clientOperations } from "../../src/server/service/operations/all.ts";
import { inline, type Parts, table } from "./markdown.ts";

/** Field numbers of descriptor.proto, which form the paths of `SourceCodeInfo`. */
const numbers = { services: 6, methods: 2 };
const kinds = {
  unary: "",
  server_streaming: " (server streaming)",
  client_streaming: " (client streaming)",
  bidi_streaming: " (bidirectional)",
};

export function rpcParts(): Parts {
  return { services: apiServices.flatMap(sectionOf).join("\n\n") };
}

function sectionOf(service: DescService): string[] {
  const file = service.file.proto.name;
  const { descriptor } = present(filesByName.get(file), "reflection serves each public file");
  const locations = fromBinary(FileDescriptorProtoSchema, descriptor).sourceCodeInfo?.location ?? [];
  const comments = new Map(
    locations.map(({ path, leadingComments }) => [path.join(), firstParagraphOf(leadingComments)]),
  );
  const commentAt = (...path: number[]) =>
    comments.get([numbers.services, service.file.services.indexOf(service), ...path].join()) ?? "";
  const rows = service.methods.map((method, at) => [
    `\`${method.name}\`${kinds[method.methodKind]}`,
    firstSentenceOf(commentAt(numbers.methods, at)),
    permissionOf(method),
  ]);
  return [
    `## ${service.name}`,
    `${commentAt()} See [${file}](../../proto/${file}).`,
    table(["RPC", "purpose", "permission"], rows),
  ];
}

function firstParagraphOf(text: string): string {
  return inline(text.replace(/\n\n.*/s, ""));
}

function firstSentenceOf(text: string): string {
  return text.replace(/\. .*/, ".");
}

function permissionOf(method: DescMethod): string {
  const served = clientOperations.find((operation) => operation.method === method);
  const { needs } = present(served, "each RPC has an operation");
  if (!("operation" in needs)) return "none";
  switch (needs.of) {
    case "cluster":
      return `\`${needs.operation}\``;
    case "response":
      return `\`${needs.operation}\`, filtered`;
    case "parts":
      return `\`${needs.operation}\` on each stream`;
    case "request":
      return [needs, ...(needs.also ?? [])]
        .map(({ operation, field }) => `\`${operation}\` on \`${field}\``)
        .join(", ");
    case "subscription":
      return `${[needs, ...(needs.also ?? [])].map(({ operation }) => `\`${operation}\``).join(" and ")} on its streams`;
  }
}
