/**
 * Sends the frames of a Tail that the connect-es handlers serve: in gRPC-Web, in JSON, or compressed. The handlers decode
 * the request and end the response. The frames between go straight to the exchange, because the handlers would
 * serialize each batch again for each reader.
 * @module
 */

import { toJsonString } from "@bufbuild/protobuf";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { joinBytes } from "../../../base/bytes.ts";
import { StepMeter, type Steps } from "../../../base/steps.ts";
import { compressions } from "../../../protocol/compression.ts";
import { envelopedChunks, unbuffered } from "../../../protocol/framing.ts";
import { asText, isWebText, textTypeOf } from "../../../protocol/grpc-web-text.ts";
import { TailResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import type { ResponseForm } from "../../service/operations/requests.ts";
import { type Encoding, statusResponse, tailResponseParts } from "../../service/operations/responses.ts";
import type { TailCommand, TailFrame } from "../../service/operations/tail-frames.ts";
import type { HttpCall } from "../context.ts";
import { writeChunks } from "../frame-writing.ts";
import { encodeInTurns, sharedEncoding } from "../in-turns.ts";
import { addBatchJson, TextParts } from "../record-encoding.ts";

/** Smaller messages are not compressed, as in the connect-es handlers. */
const compressMinBytes = 1 << 10;
/** Flag of an envelope with a compressed message. */
const compressedFlag = 1;

/** @param header The response's headers, as connect-es has negotiated them. */
export function tailSender(
  call: HttpCall,
  header: Headers,
  form: ResponseForm,
  encoding: Encoding,
): TailCommand["send"] {
  const { channel: exchange } = call;
  const isText = isWebText(exchange.contentType);
  const compressionName = header.get("grpc-encoding") ?? header.get("connect-content-encoding");
  const compression = compressions.find(({ name }) => name === compressionName);
  const wireForm = `connect ${form} ${encoding} ${isText} ${compression?.name}`;
  let hasBegun = false;

  const finished = (chunks: Uint8Array[]) => (isText ? [asText(joinBytes(chunks))] : chunks);
  function* encode(frame: TailFrame): Steps<Uint8Array[] | Promise<Uint8Array[]>> {
    const messages = encoding === "json" ? yield* jsonMessages(frame, form) : tailResponseParts(frame, form);
    if (compression === undefined) return finished(envelopedChunks(messages));
    const envelopes = messages.map(async (parts) => {
      const message = joinBytes(parts);
      if (message.length < compressMinBytes) return encodeEnvelope(0, message);
      return encodeEnvelope(compressedFlag, await compression.compress(message));
    });
    return Promise.all(envelopes).then(finished);
  }

  return (frame) => {
    if (!hasBegun) {
      hasBegun = true;
      const headers = Object.fromEntries(header);
      if (isText) headers["content-type"] = textTypeOf(headers["content-type"] ?? "");
      exchange.startStream(200, { ...headers, ...unbuffered });
    }
    const isShared = frame.kind === "batches" && frame.shared !== undefined;
    const chunks = encodeInTurns(
      call,
      isShared ? sharedEncoding(frame.shared, `${wireForm} ${frame.stream}`, () => encode(frame)) : encode(frame),
    );
    return Array.isArray(chunks)
      ? writeChunks(call, chunks)
      : Promise.resolve(chunks).then((done) => writeChunks(call, done));
  };
}

/** The messages of a frame, each in parts: one for each batch. */
function* jsonMessages(frame: TailFrame, form: ResponseForm): Steps<Uint8Array[][]> {
  if (frame.kind !== "batches") return [[Buffer.from(toJsonString(TailResponseSchema, statusResponse(frame)))]];
  const meter = new StepMeter();
  const messages = [];
  for (const slice of frame.slices) {
    const text = new TextParts();
    text.add(frame.stream === 0 ? '{"batch":' : `{"stream":${frame.stream},"batch":`);
    yield* addBatchJson(text, meter, slice, form);
    text.add("}");
    messages.push(text.take());
  }
  return messages;
}
