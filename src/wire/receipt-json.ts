/**
 * Converts a serialized AppendResponse to JSON by hand. protobuf-es takes a tenth of a small append's time for that.
 * @module
 */
import { fromBinary, toJsonString } from "@bufbuild/protobuf";
import { decodeAppendResponse } from "./append-response.ts";
import { AppendResponseSchema } from "./gen/tailrace/v1/log_pb.ts";

/** The date and time of the last receipt's second, which most receipts share. */
let last = { seconds: -1, text: "" };

/** The JSON of protobuf, including the fields that are false or empty. */
export function receiptJson(response: Uint8Array): string {
  const receipt = decodeAppendResponse(response);
  if (receipt === undefined) {
    return toJsonString(AppendResponseSchema, fromBinary(AppendResponseSchema, response), { alwaysEmitImplicit: true });
  }
  const { streamId, startOffset, nextOffset, index, appendTimeMicros, digest } = receipt;
  return (
    `{"streamId":"${streamId}","startOffset":"${startOffset}","nextOffset":"${nextOffset}","index":"${index}",` +
    `"appendTime":"${timeJson(appendTimeMicros)}","digest":"${Buffer.from(digest).toString("base64")}",` +
    `"duplicate":false,"closed":false}`
  );
}

/** Protobuf writes a fraction of 0, 3 or 6 digits. */
function timeJson(micros: number): string {
  const seconds = Math.floor(micros / 1e6);
  if (seconds !== last.seconds) last = { seconds, text: new Date(seconds * 1000).toISOString().slice(0, 19) };
  const fraction = micros - seconds * 1e6;
  if (fraction === 0) return `${last.text}Z`;
  return `${last.text}.${String(1e6 + fraction).slice(1, fraction % 1000 === 0 ? 4 : 7)}Z`;
}
