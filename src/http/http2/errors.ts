/**
 * Error codes of HTTP/2 (RFC 9113, section 7), and the errors for a peer that breaks a rule or a limit.
 * @module
 */

export const ErrorCode = {
  noError: 0x0,
  protocolError: 0x1,
  internalError: 0x2,
  flowControlError: 0x3,
  settingsTimeout: 0x4,
  streamClosed: 0x5,
  frameSizeError: 0x6,
  refusedStream: 0x7,
  cancel: 0x8,
  compressionError: 0x9,
  connectError: 0xa,
  enhanceYourCalm: 0xb,
  inadequateSecurity: 0xc,
  http11Required: 0xd,
} as const;

/** Ends the connection. The message goes to the other side, as GOAWAY's debug data. */
export class ConnectionError extends Error {
  override readonly name = "ConnectionError";
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

/** Ends one stream with RST_STREAM. That frame can't carry an error message. */
export class StreamError extends Error {
  override readonly name = "StreamError";
  readonly streamId: number;
  readonly code: number;

  constructor(streamId: number, code: number) {
    super(`stream ${streamId} ends with error code ${code}`);
    this.streamId = streamId;
    this.code = code;
  }
}

export function protocolError(message: string): ConnectionError {
  return new ConnectionError(ErrorCode.protocolError, message);
}

export function frameSizeError(frame: string): ConnectionError {
  return new ConnectionError(ErrorCode.frameSizeError, `${frame} has an invalid length`);
}

export function flowControlError(message: string): ConnectionError {
  return new ConnectionError(ErrorCode.flowControlError, message);
}

export function compressionError(message: string): ConnectionError {
  return new ConnectionError(ErrorCode.compressionError, message);
}

/** The message for status 431. HTTP/1.1 has the same limit. */
export function headersTooLarge(maxBytes: number): string {
  return `Path and headers exceed ${maxBytes} bytes (headersMaxBytes)`;
}
