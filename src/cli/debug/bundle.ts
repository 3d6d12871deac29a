/**
 * `tailrace debug bundle`: writes one archive for a bug report, and lists its contents and the missing parts.
 * @module
 */
import { gzipSync } from "node:zlib";
import { packTar } from "modern-tar";
import { formatBytes } from "../../base/units.ts";
import { version } from "../../base/version.ts";
import { RequestError } from "../../client/index.ts";
import { writeError } from "../common/notice.ts";
import { jsonLine, standardOutput } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { columns } from "../common/table.ts";
import { collectParts, type Parts, type PartsOptions } from "./bundle-parts.ts";
import { discover } from "./nodes.ts";
import { outputPath, toStandardOutput, writeOutput } from "./output-path.ts";

interface BundleOptions extends PartsOptions {
  readonly output?: string;
}

/** Top-level folder of the archive. */
const folder = "tailrace-bundle";

/** Missing parts don't fail the command, because a bundle is usually collected from a cluster that has problems. */
export async function writeBundle(options: BundleOptions): Promise<void> {
  exitOnSignals();
  const file = outputPath(options.output, "bundle", "tar.gz");
  const found = await discover(options.server);
  const parts = await collectParts(found, options);
  if (parts.files.length === 0 && found.answer instanceof RequestError) throw found.answer;
  const contents = contentsText(parts);
  const readme = `Made by tailrace ${version} at ${new Date().toISOString()}.\n\n${contents}`;
  const entries = [{ path: "README.txt", text: readme }, ...parts.files].map(({ path, text }) => {
    const body = Buffer.from(text);
    return { header: { name: `${folder}/${path}`, size: body.length, mode: 0o600 }, body };
  });
  const archive = gzipSync(await packTar(entries));
  await writeOutput(file, archive);
  const files = parts.files.map(({ path, about }) => ({ path, about }));
  const report = options.json
    ? jsonLine({ file, bytes: archive.length, files, missing: parts.missing })
    : `${contents}\nwrote ${file === toStandardOutput ? "the bundle" : file} (${formatBytes(archive.length)})\n`;
  if (file === toStandardOutput) writeError(report);
  else await standardOutput().write(report);
}

function contentsText({ files, missing }: Parts): string {
  const lines = [
    "The bundle contains:",
    columns(files.map(({ path, about }) => [`  ${path}`, about])),
    "",
    missing.length === 0 ? "Nothing is missing." : "Missing:",
    ...missing.map(({ what, why }) => `  ${what}: ${why}`),
    "",
    "The bundle has no records, tokens, keys or passwords. It does name streams, consumers, callers, addresses and " +
      "paths.",
  ];
  return `${lines.join("\n")}\n`;
}
