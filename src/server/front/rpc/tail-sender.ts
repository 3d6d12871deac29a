/**
 * Sends the frames of a Tail that the connect-es handlers serve: in gRPC-Web, in JSON, or compressed. The handlers decode
 * the request and end the response. The frames between go straight to the exchange, because the handlers would
 * serialize each batch again for each reader.
 * @module
 */

import { toJsonString } from "@bufbuild/protobuf";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { joinBytes } from "../../../base/bytes.ts";
import type { Exchange } from "../../../http/exchange.ts";
import { compressions } from "../../../protocol/compression.ts";
import { envelopedChunks, unbuffered } from "../../../protocol/framing.ts";
import { asText, isWebText, textTypeOf } from "../../../protocol/grpc-web-text.ts";
import { TailResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { encodedOnce } from "../../service/feeds.ts";
import type { ResponseForm } from "../../service/operations/requests.ts";
import { type Encoding, tailResponseParts, tailResponses } from "../../service/operations/responses.ts";
import type { TailCommand, TailFrame } from "../../service/operations/tail.ts";
import { writeChunks } from "../frame-writing.ts";

/** Smaller messages are not compressed, as in the connect-es handlers. */
const compressMinBytes = 1 << 10;
/** Flag of an envelope with a compressed message. */
const compressedFlag = 1;

/** @param header The response's headers, as connect-es has negotiated them. */
export function tailSender(
  exchange: Exchange,
  header: Headers,
  form: ResponseForm,
  encoding: Encoding,
): TailCommand["send"] {
  const isText = isWebText(exchange.contentType);
  const compressionName = header.get("grpc-encoding") ?? header.get("connect-content-encoding");
  const compression = compressions.find(({ name }) => name === compressionName);
  const wireForm = `connect ${form} ${encoding} ${isText} ${compression?.name}`;
  let hasBegun = false;

  const finished = (chunks: Uint8Array[]) => (isText ? [asText(joinBytes(chunks))] : chunks);
  const encode = (frame: TailFrame): Uint8Array[] | Promise<Uint8Array[]> => {
    const messages = encoding === "json" ? jsonMessages(frame, form) : tailResponseParts(frame, form);
    if (compression === undefined) return finished(envelopedChunks(messages));
    const envelopes = messages.map(async (parts) => {
      const message = joinBytes(parts);
      if (message.length < compressMinBytes) return encodeEnvelope(0, message);
      return encodeEnvelope(compressedFlag, await compression.compress(message));
    });
    return Promise.all(envelopes).then(finished);
  };

  return (frame) => {
    if (!hasBegun) {
      hasBegun = true;
      const headers = Object.fromEntries(header);
      if (isText) headers["content-type"] = textTypeOf(headers["content-type"] ?? "");
      exchange.startStream(200, { ...headers, ...unbuffered });
    }
    const chunks =
      frame.kind === "batches" && frame.shared !== undefined
        ? encodedOnce(frame.shared, `${wireForm} ${frame.stream}`, () => encode(frame))
        : encode(frame);
    return Array.isArray(chunks) ? writeChunks(exchange, chunks) : chunks.then((done) => writeChunks(exchange, done));
  };
}

function jsonMessages(frame: TailFrame, form: ResponseForm): Uint8Array[][] {
  return tailResponses(frame, form, "json").map((message) => [Buffer.from(toJsonString(TailResponseSchema, message))]);
}
