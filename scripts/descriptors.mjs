/**
 * `node scripts/descriptors.mjs FOLDER` shrinks the client's browser bundle. Generated code embeds message descriptors
 * in base64, and parsing them needs the descriptor schema, which takes 5 KB. This script replaces the base64 with
 * object literals, which need no schema and compress better. It rewrites the generated `.js` or `.ts` files in FOLDER.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { extname, join, sep } from "node:path";
import { fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema, file_google_protobuf_timestamp } from "@bufbuild/protobuf/wkt";

/** Lists that must be present even if they are empty. */
const lists = new Set(["messageType", "nestedType", "enumType", "field", "oneofDecl", "service", "extension"]);

const optionalLabel = 1;

/** Whether this is a synthetic oneof, which protoc adds for each optional field. */
function isOneofOfOptional({ $typeName, name }) {
  return $typeName === "google.protobuf.OneofDescriptorProto" && name.startsWith("_");
}

/** A part of a descriptor without its defaults, and without options that only generators use. */
function plain(part) {
  if (Array.isArray(part)) return part.filter((each) => !isOneofOfOptional(each)).map(plain);
  if (typeof part !== "object") return part;
  const isMethod = part.$typeName === "google.protobuf.MethodDescriptorProto";
  const fields = Object.entries(part).filter(([name, value]) => {
    if (name === "$typeName" || name === "$unknown" || name === "dependency" || value === undefined) return false;
    // The generated function `complete` restores these fields at runtime.
    if ((name === "label" && value === optionalLabel) || (name === "oneofIndex" && part.proto3Optional)) return false;
    if (name === "options") return isMethod || value.mapEntry === true;
    return !Array.isArray(value) || value.length > 0 || lists.has(name);
  });
  return Object.fromEntries(fields.map(([name, value]) => [name, plain(value)]));
}

const literal = (file) => JSON.stringify(plain(file)).replace(/"(\w+)":/g, "$1:");

const names = readdirSync(process.argv[2], { recursive: true }).filter((name) => /_pb\.[jt]s$/.test(name));
const extension = extname(names[0]);
for (const name of names) {
  const own = `from "${"../".repeat(name.split(sep).length - 1)}files${extension}"`;
  const path = join(process.argv[2], name);
  const code = readFileSync(path, "utf8")
    .replace(/fileDesc\("([^"]+)"/, (_, base64) => {
      return `fileDesc(${literal(fromBinary(FileDescriptorProtoSchema, Buffer.from(base64, "base64")))}`;
    })
    .replace(/^import \{(.*) fileDesc,/m, (_, before) => `import { fileDesc } ${own};\nimport {${before}`)
    .replace(/(import \{ file_google_protobuf_timestamp \}) from "[^"]+"/, `$1 ${own}`);
  writeFileSync(path, code);
}
writeFileSync(
  join(process.argv[2], `files${extension}`),
  `import { createFileRegistry } from "@bufbuild/protobuf";
import { protoCamelCase } from "@bufbuild/protobuf/reflect";

function complete({ field, nestedType, oneofDecl }) {
  for (const each of field) {
    each.jsonName ??= protoCamelCase(each.name);
    each.label ??= ${optionalLabel};
    if (each.proto3Optional) each.oneofIndex = oneofDecl.push({ name: "_" + each.name }) - 1;
  }
  nestedType.forEach(complete);
}

export function fileDesc(literal, imports = []) {
  literal.messageType.forEach(complete);
  const dependency = imports.map(({ proto }) => proto.name);
  const file = { $typeName: "google.protobuf.FileDescriptorProto", ...literal, dependency };
  return createFileRegistry(file, (name) => imports.find(({ proto }) => proto.name === name)).getFile(file.name);
}

export const file_google_protobuf_timestamp = /*@__PURE__*/ fileDesc(${literal(file_google_protobuf_timestamp.proto)});
`,
);
