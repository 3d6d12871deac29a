/**
 * Parses the JSON of the Connect protocol. Connect's own parsers are private, and add a base64 decoder to a page.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";

interface ErrorJson {
  readonly code?: string;
  readonly message?: string;
  readonly details?: readonly { readonly type: string; readonly value: string }[];
}

/** The error in the body of a unary response, or `fallback` if the body is something else. */
export function parseError(body: Uint8Array, fallback: ConnectError): ConnectError {
  try {
    return errorOf(objectIn(body), fallback);
  } catch {
    return fallback;
  }
}

/** Returns the trailer in the last frame of a stream. @throws {ConnectError} The call has failed. */
export function parseEnd(frame: Uint8Array): Headers {
  let failure = new ConnectError("invalid end stream");
  try {
    const { error, metadata = {} } = objectIn(frame);
    for (const [name, values] of Object.entries<string[]>(metadata)) {
      for (const value of values) failure.metadata.append(name, value);
    }
    if (!error) return failure.metadata;
    failure = errorOf(error, failure);
  } catch {
    // The frame is malformed.
  }
  throw failure;
}

function objectIn(bytes: Uint8Array) {
  const json = JSON.parse(new TextDecoder().decode(bytes));
  if (typeof json !== "object" || Array.isArray(json)) throw new TypeError();
  return json;
}

function errorOf({ code, message = "", details }: ErrorJson, fallback: ConnectError): ConnectError {
  if (typeof message !== "string") return fallback;
  const known = Object.values(Code).find(
    (each): each is Code => typeof each === "number" && codeToString(each) === code,
  );
  const error = new ConnectError(message, known ?? fallback.code, fallback.metadata);
  for (const detail of details ?? []) {
    error.details.push({ ...detail, value: Uint8Array.from(atob(detail.value), (char) => char.charCodeAt(0)) });
  }
  return error;
}
