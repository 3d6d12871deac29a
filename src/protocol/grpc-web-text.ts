/**
 * The text form of gRPC-Web: both bodies are Base64. Google's client uses it by default. The connect-es handlers know
 * only the binary form.
 * @module
 */

import { stepBytes } from "../base/steps.ts";
import { invalidField } from "../model/errors.ts";

const binaryType = "application/grpc-web";
const textType = "application/grpc-web-text";

/** Base64 has 4 characters for 3 bytes. */
const groupChars = 4;
const stepChars = 2 * stepBytes;

export function isWebText(contentType: string): boolean {
  return contentType.startsWith(textType);
}

/** The content type of the decoded request. */
export function binaryTypeOf(contentType: string): string {
  return contentType.replace(textType, binaryType);
}

/** The content type of the encoded response. */
export function textTypeOf(contentType: string): string {
  return contentType.replace(binaryType, textType);
}

/** Decodes a request. Its sender may have encoded it in parts, each with its own padding. */
export async function* decodedText(
  body: AsyncIterable<Uint8Array>,
  explain: (reason: unknown) => unknown,
  turn: () => Promise<void> | undefined,
): AsyncGenerator<Uint8Array> {
  let rest = "";
  for await (const chunk of inSteps(body, turn)) {
    const text =
      rest +
      bufferOf(chunk)
        .toString("latin1")
        .replace(/[\r\n]/g, "");
    const end = text.length - (text.length % groupChars);
    rest = text.slice(end);
    const parts = text.slice(0, end).split(/(?<==)(?!=)/);
    // The runtime's decoder would silently skip invalid characters.
    if (!parts.every(isBase64)) throw explain(notBase64());
    if (end > 0) yield Buffer.concat(parts.map((part) => Buffer.from(part, "base64")));
  }
  if (rest !== "") throw explain(notBase64());
}

async function* inSteps(
  body: AsyncIterable<Uint8Array>,
  turn: () => Promise<void> | undefined,
): AsyncGenerator<Uint8Array> {
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.length;
    for (let at = 0; at < chunk.length; at += stepChars) {
      if (bytes > stepChars) await turn();
      yield chunk.subarray(at, at + stepChars);
    }
  }
}

/** Encodes each frame of a response with its own padding, so that the client can decode it at once. */
export async function* encodedText(frames: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const frame of frames) yield asText(frame);
}

/** Encodes whole frames of a response. */
export function asText(frames: Uint8Array): Uint8Array {
  return Buffer.from(bufferOf(frames).toString("base64"), "latin1");
}

function isBase64(part: string): boolean {
  return part.length % groupChars === 0 && !/[^A-Za-z0-9+/]/.test(part.replace(/==?$/, ""));
}

function notBase64(): Error {
  return invalidField(
    "body",
    "it is not Base64 with padding",
    `Encode the body as Base64, or send it as ${binaryType}`,
  );
}

function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}
