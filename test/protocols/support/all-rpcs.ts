/**
 * All RPCs of the API port, found by their descriptors.
 * @module
 */
import * as fs from "node:fs";
import type { DescFile, DescMethod, JsonObject, JsonValue } from "@bufbuild/protobuf";
import { rpcRequirements } from "../../../src/access/operations.ts";

const generated = new URL("../../../src/wire/gen/tailrace/v1/", import.meta.url);
const modules = await Promise.all(
  fs.readdirSync(generated).map((name) => import(new URL(name, generated).href) as Promise<Record<string, unknown>>),
);

/** By their paths. */
export const allRpcs: ReadonlyMap<string, DescMethod> = new Map(
  modules
    .flatMap((exported) => Object.values(exported))
    .filter(isFile)
    .flatMap((file) => file.services)
    .flatMap((service) => service.methods)
    .map((method) => [`/${method.parent.typeName}/${method.name}`, method]),
);

/** The smallest request that names `stream` where the RPC expects it. */
export function requestOn(rpc: string, stream: string): JsonObject {
  const requirement = rpcRequirements.get(rpc);
  if (requirement?.of !== "request") return {};
  const names = requirement.field.split(".");
  let message = allRpcs.get(rpc)?.input;
  const fields = names.map((name) => {
    const field = message?.fields.find((each) => each.name === name);
    message = field?.message;
    return { name, isList: field?.fieldKind === "list" };
  });
  const request = fields.reduceRight<JsonValue>(
    (value, { name, isList }) => ({ [name]: isList ? [value] : value }),
    stream,
  );
  return request as JsonObject;
}

function isFile(value: unknown): value is DescFile {
  return typeof value === "object" && value !== null && "kind" in value && value.kind === "file";
}
