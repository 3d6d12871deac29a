/**
 * Finds out whether the input goes to a JSON stream, which accepts no blank lines or byte order marks. The node is asked
 * only if the answer matters: it costs a round trip, and an audit entry if the caller may only append.
 * @module
 */
import { byteOrderMark, isJsonSpace } from "../../base/json-field.ts";
import { responseMaxMs, whenAdmitted } from "../../client/common/retry.ts";
import { type TailraceClient, toRequestError } from "../../client/index.ts";
import { isJsonType } from "../../model/content-type.ts";
import { withDefaults } from "../../model/with-defaults.ts";
import { givenSettings } from "../../wire/settings.ts";

const inTime = { timeoutMs: responseMaxMs };
const newline = 0x0a;
/** Only this much of an input is examined to tell JSON from other text. */
const headBytes = 256;

export function mayBeJson(head: Uint8Array): boolean {
  return /^\s*([[{"]|(-?\d[\d.eE+-]*|true|false|null)?\s*$)/.test(firstLineOf(head));
}

function firstLineOf(head: Uint8Array): string {
  return new TextDecoder().decode(head.subarray(0, headBytes)).trimStart().split("\n")[0] ?? "";
}

/** False only if the chunk has no beginning of a blank line, or of a line with a byte order mark. */
export function mayHaveFiller(chunk: Uint8Array): boolean {
  let at = 0;
  do {
    if (isJsonSpace(chunk[at]) || chunk[at] === byteOrderMark[0]) return true;
    at = chunk.indexOf(newline, at) + 1;
  } while (at > 0);
  return false;
}

/**
 * If the node doesn't tell, `contentType` decides. Without it every byte is sent, and a JSON stream rejects the batch.
 * @param contentType Of the stream, if this command creates it.
 */
export async function isJsonStream(
  { streams }: TailraceClient,
  { name, contentType }: { readonly name: string; readonly contentType: string | undefined },
): Promise<boolean> {
  try {
    return isJsonType(
      (await whenAdmitted(() => streams.getStream({ name }, inTime))).stream?.settings?.contentType ?? "",
    );
  } catch (error) {
    if (contentType !== undefined || toRequestError(error).reason !== "STREAM_NOT_FOUND")
      return isJsonType(contentType ?? "");
    const { defaults } = await streams.listDefaults({}, inTime).catch(() => ({ defaults: [] }));
    const byPrefix = new Map(defaults.map(({ prefix, settings }) => [prefix, givenSettings(settings)]));
    return isJsonType(withDefaults(byPrefix, name, {}).contentType ?? "");
  }
}
