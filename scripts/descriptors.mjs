/**
 * `node scripts/descriptors.mjs FOLDER` shrinks the client's browser bundle. In the generated `.js` or `.ts` files of
 * the public API in FOLDER, it replaces the base64 descriptors with the form that src/wire/compact-descriptor.ts reads.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { extname, join } from "node:path";
import { fromBinary } from "@bufbuild/protobuf";
import { protoCamelCase } from "@bufbuild/protobuf/reflect";
import {
  FieldDescriptorProto_Label,
  FileDescriptorProtoSchema,
  file_google_protobuf_timestamp,
  MethodOptions_IdempotencyLevel,
} from "@bufbuild/protobuf/wkt";

const folder = join(process.argv[2], "tailrace", "v1");
const names = readdirSync(folder).filter((name) => /_pb\.[jt]s$/.test(name));
const extension = extname(names[0]);
const importFileDesc = `import { fileDesc } from "../../../compact-descriptor${extension}";`;

for (const name of names) {
  const code = readFileSync(join(folder, name), "utf8")
    .replace(/fileDesc\("([^"]+)"/, (_, base64) => {
      return `fileDesc(${compactFile(fromBinary(FileDescriptorProtoSchema, Buffer.from(base64, "base64")))}`;
    })
    .replace(/^import \{(.*) fileDesc,/m, `${importFileDesc}\nimport {$1`)
    .replace(/(import \{ file_google_protobuf_timestamp \}) from "[^"]+"/, `$1 from "./timestamp${extension}"`);
  writeFileSync(join(folder, name), code);
}
writeFileSync(
  join(folder, `timestamp${extension}`),
  `${importFileDesc}
export const file_google_protobuf_timestamp = /*@__PURE__*/ fileDesc(${compactFile(file_google_protobuf_timestamp.proto)});
`,
);

function compactFile({ name, messageType, enumType, service }) {
  const declarations = (list, membersOf) => list.map((each) => [each.name, ...membersOf(each)].join(" ")).join(";");
  return JSON.stringify([
    name.replace(/\.proto$/, ""),
    declarations(messageType, fieldsOf),
    declarations(enumType, valuesOf),
    declarations(service, methodsOf),
  ]);
}

function fieldsOf({ name, field, oneofDecl, nestedType, enumType }) {
  if (nestedType.length + enumType.length > 0) {
    throw new Error(`Cannot compact ${name}: it has a map or a nested type. Extend src/wire/compact-descriptor.ts`);
  }
  return field.map((each, index) => {
    const isInOneof = Object.hasOwn(each, "oneofIndex") && !each.proto3Optional;
    const oneof = isInOneof ? `${protoCamelCase(oneofDecl[each.oneofIndex].name)}.` : "";
    const mark = each.label === FieldDescriptorProto_Label.REPEATED ? "*" : each.proto3Optional ? "?" : ":";
    const type = each.typeName.split(".").at(-1) || each.type;
    const number = numberAfter(field[index - 1]?.number ?? 0, each);
    return oneof + protoCamelCase(each.name) + mark + type + number + (each.options?.debugRedact ? "!" : "");
  });
}

function valuesOf({ name, value }) {
  const prefix = `${name.replace(/\B[A-Z]/g, "_$&")}_`;
  return value.map((each, index) => each.name.slice(prefix.length) + numberAfter(value[index - 1]?.number ?? -1, each));
}

function methodsOf({ method }) {
  return method.map(({ name, clientStreaming, serverStreaming, options }) => {
    const isSafe = options?.idempotencyLevel === MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS;
    return name + (clientStreaming ? "<" : "") + (serverStreaming ? ">" : "") + (isSafe ? "!" : "");
  });
}

function numberAfter(previous, { number }) {
  return number === previous + 1 ? "" : `=${number}`;
}
