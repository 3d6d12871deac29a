/**
 * `backup --metrics-file`: the time of the last successful backup, in the text format of Prometheus.
 * @module
 */
import { existsSync } from "node:fs";
import { replaceFiles } from "../common/whole-files.ts";

const metric = "tailrace_backup_last_success_timestamp_seconds";

/** Creates the file with the time 0 unless it exists, so that a job that has never succeeded raises the alert too. */
export async function recordStart(file: string, labels: Readonly<Record<string, string>>): Promise<void> {
  if (!existsSync(file)) await recordSuccess(file, labels, new Date(0));
}

export function recordSuccess(file: string, labels: Readonly<Record<string, string>>, time: Date): Promise<void> {
  const pairs = Object.entries(labels).map(
    ([name, value]) => `${name}="${value.replace(/[\\"]/g, "\\$&").replaceAll("\n", "\\n")}"`,
  );
  const lines = [
    `# HELP ${metric} When the last successful backup ended. 0 if none has.`,
    `# TYPE ${metric} gauge`,
    `${metric}{${pairs.join()}} ${Math.floor(time.getTime() / 1000)}`,
  ];
  // The exporter that reads the file usually runs as another user.
  return replaceFiles([{ path: file, text: `${lines.join("\n")}\n`, mode: 0o644 }]);
}
