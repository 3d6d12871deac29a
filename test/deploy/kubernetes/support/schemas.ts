/**
 * Validates objects against the schemas of Kubernetes, which ship with the Python package kubernetes-validate.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { temporaryFolder } from "../../../support/data-folder.ts";
import { downloads } from "../../../tools/downloads.ts";

const python = downloads.kubernetesSchemas.path("bin/python");

/** Returns a line for each object that is invalid or has no schema. Unknown fields are invalid. */
export function validate(objects: readonly unknown[], kubernetesVersion: string): string[] {
  const file = path.join(temporaryFolder(), "objects.yaml");
  fs.writeFileSync(file, [...new Set(objects.map((object) => JSON.stringify(object)))].join("\n---\n"));
  const args = ["-m", "kubernetes_validate", "--strict", "--quiet", "--kubernetes-version", kubernetesVersion, file];
  const { status, stdout, stderr } = spawnSync(python, args, { encoding: "utf8" });
  const lines = `${stdout}${stderr}`.split("\n").filter(Boolean);
  return status === 0 || lines.length > 0 ? lines : [`kubernetes-validate ended with ${status}`];
}
