/**
 * The response of a Read that the connect-es handlers serve. They would serialize all its batches in one step, so they
 * get the batches already serialized.
 * @module
 */
import { create, toJsonString } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { joinBytes } from "../../../base/bytes.ts";
import { StepMeter, type Steps } from "../../../base/steps.ts";
import { recordsField } from "../../../wire/batch-message.ts";
import { encodeReadBatches } from "../../../wire/batch-responses.ts";
import { type ReadResponse, ReadResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import type { ResponseForm } from "../../service/operations/requests.ts";
import { readResponse } from "../../service/operations/responses.ts";
import { addBatchJson } from "../record-encoding.ts";

export function binaryReadResponse(result: ReadOutput, form: ResponseForm): ReadResponse {
  const response = readResponse(result);
  if (result.batches.length > 0) response.$unknown = [recordsField(joinBytes(encodeReadBatches(result.batches, form)))];
  return response;
}

/** Returns a placeholder, which `responseEncoder` replaces. It is valid until `signal` aborts. */
export function* jsonReadResponse(result: ReadOutput, form: ResponseForm, signal: AbortSignal): Steps<ReadResponse> {
  if (result.batches.length === 0) return readResponse(result);
  let json = "";
  const text = {
    add(more: string) {
      json += more;
    },
  };
  const meter = new StepMeter();
  for (const slice of result.batches) {
    text.add(slice === result.batches[0] ? '{"batches":[' : ",");
    yield* addBatchJson(text, meter, slice, form);
  }
  text.add(`],${toJsonString(ReadResponseSchema, readResponse(result)).slice(1)}`);
  signal.throwIfAborted();
  // No real response looks like this: a batch has a time and a digest.
  const key = `{"batches":[{"index":"${++placeholders}"}]}`;
  serialized.set(key, json);
  signal.addEventListener("abort", () => serialized.delete(key));
  return create(ReadResponseSchema, { batches: [{ index: BigInt(placeholders) }] });
}

/** The JSON of responses, by the JSON of their placeholders. */
const serialized = new Map<string, string>();
let placeholders = 0;
const encoder = new TextEncoder();

/** The text encoder for a connect-es handler, which calls it with the JSON of each response. */
export const responseEncoder = {
  encode(json: string): Uint8Array {
    if (!json.startsWith('{"batches":[{"index"')) return encoder.encode(json);
    const actual = serialized.get(json);
    if (actual === undefined) throw new ConnectError("The call has ended", Code.Canceled);
    serialized.delete(json);
    return encoder.encode(actual);
  },
};
