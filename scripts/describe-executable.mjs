/**
 * `node scripts/describe-executable.mjs`: prints the executable's contents as a CycloneDX SBOM. It
 * lists the packages that the bundler reads for the program and for its console, and Bun. `npm sbom` would miss Bun,
 * and list packages that are never imported.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildConsole, root, run } from "./run.mjs";

const readJson = (file) => JSON.parse(readFileSync(file, "utf8"));
const { packages } = readJson(join(root, "package-lock.json"));
const { name, version, license } = readJson(join(root, "package.json"));
await buildConsole();
const folders = [
  ...(await bundledFolders("src/cli/executable.ts", "bun")),
  ...(await bundledFolders("src/console/main.tsx", "browser")),
];
const components = [...folders.sort(), "node_modules/bun"].map((folder) =>
  componentOf(folder.split("node_modules/").at(-1), packages[folder]),
);
const sbom = {
  bomFormat: "CycloneDX",
  specVersion: "1.5",
  serialNumber: `urn:uuid:${crypto.randomUUID()}`,
  version: 1,
  metadata: { component: { ...componentOf(name, { version, license }), type: "application" } },
  // One version of a package may be installed in several folders.
  components: [...new Map(components.map((component) => [component.purl, component])).values()],
};
console.log(JSON.stringify(sbom, undefined, 2));

/** The folders of the packages, as package-lock.json names them. */
async function bundledFolders(entry, target) {
  const folder = mkdtempSync(join(tmpdir(), "tailrace-sbom-"));
  try {
    const metafile = join(folder, "meta.json");
    const flags = [`--target=${target}`, "--production", `--outdir=${folder}`, `--metafile=${metafile}`];
    const { status, output } = await run("bun", ["build", entry, ...flags]);
    if (status !== 0) throw new Error(`Cannot bundle ${entry}:\n${output}`);
    const inputs = Object.keys(readJson(metafile).inputs);
    return [
      ...new Set(
        inputs.flatMap((file) => /(?:node_modules\/(?:@[^/]+\/)?[^/]+\/)+/.exec(file)?.[0].slice(0, -1) ?? []),
      ),
    ];
  } finally {
    rmSync(folder, { recursive: true });
  }
}

function componentOf(name, { version, license, integrity }) {
  const purl = `pkg:npm/${name.replace("@", "%40")}@${version}`;
  const digest =
    integrity?.startsWith("sha512-") && Buffer.from(integrity.slice("sha512-".length), "base64").toString("hex");
  return {
    "bom-ref": purl,
    type: "library",
    name,
    version,
    purl,
    ...(license ? { licenses: [{ expression: license }] } : {}),
    ...(digest ? { hashes: [{ alg: "SHA-512", content: digest }] } : {}),
  };
}
