import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";

/** The files of a bundle by their paths, as the system's tar unpacks them beside the archive. */
export function unpackBundle(archive: string): Map<string, string> {
  const folder = fs.mkdtempSync(`${archive}-`);
  execFileSync("tar", ["-xzf", archive, "-C", folder, "--strip-components=1"]);
  const paths = fs.readdirSync(folder, { recursive: true, encoding: "utf8" }).sort();
  const files = paths.filter((file) => fs.statSync(path.join(folder, file)).isFile());
  return new Map(files.map((file) => [file, fs.readFileSync(path.join(folder, file), "utf8")]));
}

/** Searches for each secret as plain text, in hex, and in both alphabets of Base64 at each alignment. */
export function assertNoSecrets(files: ReadonlyMap<string, string>, secrets: Readonly<Record<string, string>>): void {
  const found = Object.entries(secrets).flatMap(([name, secret]) => {
    assert.ok(secret.length >= 12, `${name} is too short to be searched for`);
    const bytes = Buffer.from(secret);
    const shifted = [0, 1, 2].map((at) => bytes.subarray(at, bytes.length - ((bytes.length - at) % 3)));
    const base64 = shifted.flatMap((part) => [part.toString("base64"), part.toString("base64url")]);
    const forms = [secret, bytes.toString("hex"), bytes.toString("hex").toUpperCase(), bytes.join(), ...base64];
    return [...files].flatMap(([file, text]) =>
      forms.some((form) => text.includes(form)) ? [`${name} in ${file}`] : [],
    );
  });
  assert.deepEqual(found, []);
}

interface CpuProfile {
  nodes: { id: number; callFrame: { functionName: string; url: string }; children?: number[] }[];
  samples: number[];
  timeDeltas: number[];
  startTime: number;
  endTime: number;
}

/**
 * Parses a `.cpuprofile`, and checks the structure that DevTools needs: a tree with the root first, and a node and a
 * time for each sample.
 */
export function parseCpuProfile(text: string): CpuProfile {
  const profile: CpuProfile = JSON.parse(text);
  const { nodes, samples, timeDeltas } = profile;
  const ids = new Set(nodes.map(({ id }) => id));
  assert.equal(nodes[0]?.callFrame.functionName, "(root)");
  const children = nodes.flatMap((node) => node.children ?? []);
  assert.deepEqual(children.sort(), [...ids].slice(1).sort());
  assert.ok(samples.length > 0 && samples.every((id) => ids.has(id)));
  assert.equal(timeDeltas.length, samples.length);
  return profile;
}
