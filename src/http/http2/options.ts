/** Limits of one HTTP/2 connection, with defaults in parentheses. When a limit is exceeded, the error names it. */
export interface Http2Options {
  /**
   * Maximum number of concurrent calls (250). A server rejects further calls with REFUSED_STREAM, and clients may retry
   * them. A canceled call counts until its handler has ended, so opening and canceling calls in a loop can't start more
   * handlers than this.
   */
  readonly concurrentStreamsMax: number;
  /**
   * Maximum size of the decoded headers, including 32 bytes per field (65,536). Requests with larger headers are
   * answered with status 431.
   */
  readonly headersMaxBytes: number;
  /** Initial receive window of each call (1 MiB; at least 65,535). */
  readonly streamWindowBytes: number;
  /**
   * Size to which a call's receive window grows if its data is read as fast as it arrives (8 MiB). Peers with a long
   * round-trip time need a large window.
   */
  readonly streamWindowMaxBytes: number;
  /**
   * Receive window of the connection (8 MiB; at least 65,535). If the unread data of some calls fills it, all other
   * calls are blocked too.
   */
  readonly connectionWindowBytes: number;
  /**
   * Maximum number of replies to pings, settings and invalid frames that may still be unsent when more data arrives
   * (10,000). If there are more, the other side isn't reading, and the connection ends with ENHANCE_YOUR_CALM.
   */
  readonly controlFramesMax: number;
  /** Maximum number of bytes that are collected for one write (256 KiB). The rest waits, and `write` returns false. */
  readonly outputMaxBytes: number;
}

export const defaultHttp2Options: Http2Options = {
  concurrentStreamsMax: 250,
  headersMaxBytes: 65_536,
  streamWindowBytes: 1 << 20,
  streamWindowMaxBytes: 8 << 20,
  connectionWindowBytes: 8 << 20,
  controlFramesMax: 10_000,
  outputMaxBytes: 256 << 10,
};
