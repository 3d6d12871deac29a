import { withoutEscapes } from "../common/one-line.ts";

/**
 * Converts record values for a terminal, which would execute their escape codes. CRLF counts as a newline.
 */
export class TerminalText {
  /** Bytes that are not UTF-8 become U+FFFD, so none of them is a control character. */
  readonly #decoder = new TextDecoder();

  /** @param pieces The next output. It may end inside a character, if records are printed without separators. */
  of(pieces: readonly Uint8Array[]): string {
    const text = pieces.map((piece) => this.#decoder.decode(piece, { stream: true })).join("");
    return withoutEscapes(text.replaceAll("\r\n", "\n"));
  }
}
