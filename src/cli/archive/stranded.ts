import { type StrandedRun, strandedLine } from "../../archive/stranded.ts";
import { toRequestError } from "../../client/errors.ts";
import { type CommandClient, pagesOf } from "../common/connection.ts";
import { isUnknownServer, requestMessage } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";

export interface Stranded {
  readonly runs: StrandedRun[];
  /** `unsupported`: the node is too old to know. */
  readonly outcome: "complete" | "incomplete" | "unsupported";
}

/**
 * Lists the stranded objects, and names them and any failure on standard error.
 * @param names Only of the streams that had these names. Empty for all.
 */
export async function reportStranded(
  client: CommandClient["archive"],
  names: readonly string[] = [],
): Promise<Stranded> {
  const runs: StrandedRun[] = [];
  const failures: string[] = [];
  const isChosen = (name: string) => names.length === 0 || names.includes(name);
  try {
    for await (const page of pagesOf((pageToken) => client.listStrandedObjects({ pageToken }))) {
      for (const { name, message } of page.failures) if (name === "" || isChosen(name)) failures.push(message);
      for (const { streamId, name, contentType, startOffset, endOffset, keys, bytes } of page.runs) {
        if (!isChosen(name)) continue;
        runs.push({
          streamId: Number(streamId),
          name,
          contentType,
          startOffset: Number(startOffset),
          endOffset: Number(endOffset),
          keys,
          bytes: Number(bytes),
        });
      }
    }
  } catch (thrown) {
    const error = toRequestError(thrown);
    if (isUnknownServer(error)) {
      notice(
        "The node is too old to find stranded objects, and its sweep deletes all streams that the cluster lacks. Upgrade all nodes.",
      );
      return { runs, outcome: "unsupported" };
    }
    if (error.kind !== "refused" || !(error.isPassing || error.reason === "CLUSTER_REFUSED")) throw error;
    failures.push(requestMessage(error));
  }
  for (const line of [...runs.map(strandedLine), ...failures]) notice(onOneLine(line));
  return { runs, outcome: failures.length === 0 ? "complete" : "incomplete" };
}
