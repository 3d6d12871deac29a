import { Code } from "@connectrpc/connect";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { toRequestError } from "../../../src/client/common/errors.ts";
import { Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { Routing } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";

/** An offset that no stream reaches, so a leader rejects an append that expects it. */
const beyondAll = 2n ** 50n;
const askMaxMs = 2_000;

/** Probes with an append that can't succeed. The leader rejects its expected offset; other nodes reject it earlier. */
export async function isLeading(node: { readonly url: string }, stream: string): Promise<boolean> {
  const connection = connectTo(node.url);
  // The value is valid in a stream of JSON, too.
  const records = [{ value: Buffer.from("0") }];
  const append = { stream, records, expectedOffset: beyondAll, routing: Routing.REFUSE };
  try {
    await connection.client.log.append(append, { timeoutMs: askMaxMs, signal: AbortSignal.timeout(askMaxMs) });
    return false;
  } catch (error) {
    const { code, detail } = toRequestError(error);
    return code === Code.FailedPrecondition && detail?.reason === Reason.OFFSET_TAKEN;
  } finally {
    connection.close();
  }
}
