/**
 * Expands the compact descriptors that scripts/descriptors.mjs puts into the built package. With protobuf-es' own form,
 * a page would also load the schema of descriptors and a registry for all editions of protobuf.
 *
 * The form covers proto3 without maps and nested types. Declarations are separated by ";", and their words by " ". The
 * first word is the declaration's name, and each other word is a member:
 *
 * | declaration | member | |
 * |---|---|---|
 * | message | `[oneof.]jsonName(:?*)type[=number][!]` | singular, optional or repeated; a `ScalarType` or a type's name; has `debug_redact` |
 * | enum | `NAME[=number]` | without the enum's prefix |
 * | service | `Name[<][>][!]` | streams `NameRequest`; streams `NameResponse`; has no side effects |
 *
 * A number is left out if it follows the previous one.
 * @module
 */
import type { DescFile } from "@bufbuild/protobuf";

/** A descriptor under construction. test/client/bundle.test.ts compares the results with the library's. */
// biome-ignore lint/suspicious/noExplicitAny: descriptors are cyclic and read-only, so their types can't describe this.
type Draft = any;

// The enums of descriptor.proto. Importing them would load its schema.
const editionProto3 = 999;
const typeString = 9;
const typeMessage = 11;
const typeBytes = 12;
const typeEnum = 14;
const labelOptional = 1;
const labelRepeated = 3;
const presenceExplicit = 1;
const presenceImplicit = 2;
const noSideEffects = 1;

/** A file's path without `.proto`, and its declarations. Its package is named after its folder. */
type CompactFile = readonly [name: string, messages: string, enums: string, services: string];

/** Replaces `fileDesc` of `@bufbuild/protobuf/codegenv2`. */
export function fileDesc([name, messages, enums, services]: CompactFile, dependencies: DescFile[] = []): DescFile {
  const proto = {
    $typeName: "google.protobuf.FileDescriptorProto",
    name: `${name}.proto`,
    package: name.split("/").slice(0, -1).join("."),
    dependency: dependencies.map((each) => each.proto.name),
    syntax: "proto3",
    extension: [],
  };
  const file = draft("file", proto.name, proto, { name, edition: editionProto3, dependencies, extensions: [] });
  const declare = (kind: string, text: string, addMembers: (parent: Draft, words: string[]) => void) => {
    const declared = (text ? text.split(";") : []).map((declaration) => {
      const [name, ...words] = declaration.split(" ");
      const typeName = `${proto.package}.${name}`;
      const type = draft(kind, typeName, { name }, { file, typeName });
      completions.push(() => addMembers(type, words));
      return type;
    });
    file[`${kind}s`] = declared;
    return protosOf(declared);
  };
  // Members are added last, because they may refer to types that are declared later.
  const completions: (() => void)[] = [];
  file.proto.messageType = declare("message", messages, addFields);
  file.proto.enumType = declare("enum", enums, addValues);
  file.proto.service = declare("service", services, addMethods);
  for (const complete of completions) complete();
  return file;
}

function addFields(parent: Draft, words: string[]): void {
  const oneofs: Draft[] = [];
  const members = new Set<Draft>();
  let number = 0;
  const fields = words.map((word) => {
    const [, oneofName, localName = "", mark, type = "", given] = /(?:(\w+)\.)?(\w+)(.)(\w+)=?(\d+)?/.exec(word) ?? [];
    number = Number(given ?? number + 1);
    const name = snakeCase(localName);
    const scalar = Number(type) || undefined;
    const target = scalar ? undefined : typeNamed(parent.file, type);
    const kind = target?.kind ?? "scalar";
    const isList = mark === "*";
    const proto: Draft = {
      name,
      number,
      jsonName: localName,
      label: isList ? labelRepeated : labelOptional,
      type: scalar ?? (kind === "enum" ? typeEnum : typeMessage),
    };
    const hasPresence = !isList && (mark === "?" || oneofName || kind === "message");
    const field = draft("field", `${parent.typeName}.${name}`, proto, {
      parent,
      number,
      localName,
      jsonName: localName,
      fieldKind: isList ? "list" : kind,
      [kind]: target ?? scalar,
      presence: hasPresence ? presenceExplicit : presenceImplicit,
      utf8Validation: true,
      longAsString: false,
    });
    if (target) proto.typeName = `.${target.typeName}`;
    if (mark === "?") proto.proto3Optional = true;
    if (word.endsWith("!")) proto.options = { debugRedact: true };
    if (kind === "message") field.delimitedEncoding = false;
    if (isList) {
      field.listKind = kind;
      field.packed = ![typeString, typeBytes, typeMessage].includes(proto.type);
    } else field.getDefaultValue = () => undefined;
    if (oneofName) {
      if (oneofs.at(-1)?.localName !== oneofName) {
        const name = snakeCase(oneofName);
        oneofs.push(
          draft("oneof", `${parent.typeName}.${name}`, { name }, { parent, localName: oneofName, fields: [] }),
        );
      }
      proto.oneofIndex = oneofs.length - 1;
      field.oneof = oneofs.at(-1);
      field.oneof.fields.push(field);
    }
    members.add(field.oneof ?? field);
    return field;
  });
  // protoc declares a oneof for each optional field, after the real ones.
  const oneofDecl = protosOf(oneofs);
  const field = protosOf(fields);
  for (const each of field) if (each.proto3Optional) each.oneofIndex = oneofDecl.push({ name: `_${each.name}` }) - 1;
  Object.assign(parent.proto, { field, oneofDecl, nestedType: [], enumType: [], extension: [] });
  Object.assign(parent, {
    fields,
    field: indexed(fields, "localName"),
    oneofs,
    members: [...members],
    nestedEnums: [],
    nestedMessages: [],
    nestedExtensions: [],
  });
}

function addValues(parent: Draft, words: string[]): void {
  const sharedPrefix = `${snakeCase(parent.name).slice(1)}_`;
  let number = -1;
  const values = words.map((word) => {
    const [localName, given] = word.split("=");
    number = Number(given ?? number + 1);
    const name = sharedPrefix.toUpperCase() + localName;
    const properties = { parent, number, localName, jsonName: name };
    return draft("enum_value", `${parent.typeName}.${name}`, { name, number }, properties);
  });
  parent.proto.value = protosOf(values);
  Object.assign(parent, { open: true, sharedPrefix, values, value: indexed(values, "number") });
}

function addMethods(parent: Draft, words: string[]): void {
  const methods = words.map((word) => {
    const [, name = "", clientStreams, serverStreams, isSafe] = /(\w+)(<)?(>)?(!)?/.exec(word) ?? [];
    const input = typeNamed(parent.file, `${name}Request`);
    const output = typeNamed(parent.file, `${name}Response`);
    const proto: Draft = { name, inputType: `.${input.typeName}`, outputType: `.${output.typeName}` };
    if (clientStreams) proto.clientStreaming = true;
    if (serverStreams) proto.serverStreaming = true;
    if (isSafe) proto.options = { idempotencyLevel: noSideEffects };
    const streamer = clientStreams ? (serverStreams ? "bidi" : "client") : serverStreams && "server";
    return draft("rpc", `${parent.typeName}.${name}`, proto, {
      parent,
      localName: name.replace(/./, (first) => first.toLowerCase()),
      methodKind: streamer ? `${streamer}_streaming` : "unary",
      input,
      output,
      idempotency: isSafe ? noSideEffects : 0,
    });
  });
  parent.proto.method = protosOf(methods);
  Object.assign(parent, { methods, method: indexed(methods, "localName") });
}

function draft(kind: string, fullName: string, proto: Draft, properties: object): Draft {
  const shown = `${kind.replace("_", " ")} ${fullName}`;
  return { kind, proto, name: proto.name, deprecated: false, toString: () => shown, ...properties };
}

function typeNamed(file: DescFile, name: string): Draft {
  const types = [file, ...file.dependencies].flatMap(({ messages, enums }) => [...messages, ...enums]);
  return types.find((type) => type.name === name);
}

function protosOf(drafts: Draft[]): Draft[] {
  return drafts.map(({ proto }) => proto);
}

function indexed(drafts: Draft[], key: string): Draft {
  return Object.fromEntries(drafts.map((each) => [each[key], each]));
}

function snakeCase(name: string): string {
  return name.replace(/[A-Z]/g, "_$&").toLowerCase();
}
