/**
 * `tailrace archive adopt`.
 * @module
 */
import { strandedHint } from "../../archive/stranded.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";
import { printResult } from "../common/output.ts";
import { withArchive } from "./call.ts";
import { reportStranded } from "./stranded.ts";

interface AdoptOptions extends ClientOptions {
  readonly prefix: string;
  readonly force?: boolean;
  readonly acceptLoss?: boolean;
}

export function adoptArchive(options: AdoptOptions): Promise<void> {
  const { server, force = false, acceptLoss = false } = options;
  return withArchive(server, async (archive, client) => {
    const { location, adopted, previousClusterId } = await archive.adoptArchive({ force });
    if (adopted) {
      const previous = previousClusterId === "" ? "any other cluster that uses it" : `cluster ${previousClusterId}`;
      notice(
        `${previous} must stay stopped. After one or two --archive-sweep-interval, this cluster deletes from the archive ` +
          "all records that it has trimmed, and all streams that it lacks because they were deleted. If the location is a copy, it may be " +
          'older than the cluster: run "tailrace archive check" before you delete the original.',
      );
    }
    const { runs: stranded, outcome } = await reportStranded(client, options.prefix);
    const line = `${adopted ? "adopted" : "this cluster already owns"} the archive at ${onOneLine(location)}`;
    await printResult(
      options,
      { location, adopted, previousClusterId: previousClusterId || undefined, stranded },
      line,
    );
    if (acceptLoss && outcome !== "complete")
      throw new CommandError(
        "Nothing is discarded, because not all stranded objects are known. Run the command again.",
      );
    if (stranded.length === 0) return;
    if (acceptLoss) await archive.adoptArchive({ acceptLoss });
    notice(acceptLoss ? "The next sweep deletes these objects, unless a backup holds them." : `${strandedHint}.`);
  });
}
