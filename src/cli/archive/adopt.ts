/**
 * `tailrace archive adopt`.
 * @module
 */
import type { ClientOptions } from "../common/declare.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";
import { printResult } from "../common/output.ts";
import { withArchive } from "./call.ts";

export async function adoptArchive(options: ClientOptions & { readonly force?: boolean }): Promise<void> {
  const { server, force = false } = options;
  const { location, adopted, previousClusterId } = await withArchive(server, (archive) =>
    archive.adoptArchive({ force }),
  );
  const line = `${adopted ? "adopted" : "this cluster already owns"} the archive at ${onOneLine(location)}`;
  await printResult(options, { location, adopted, previousClusterId: previousClusterId || undefined }, line);
  if (!adopted) return;
  const previous = previousClusterId === "" ? "any other cluster that uses it" : `cluster ${previousClusterId}`;
  notice(
    `${previous} must stay stopped. After one or two --archive-sweep-interval, this cluster deletes from the archive ` +
      "all streams that it lacks, and all records that it has trimmed. If the location is a copy, it may be " +
      'older than the cluster: run "tailrace archive check" before you delete the original.',
  );
}
