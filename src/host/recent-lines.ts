/** The lines that are kept take at most so many bytes. */
const recentMaxBytes = 1 << 20;
/** A longer line is left out, so that it doesn't displace the others. */
const lineMaxBytes = 64 << 10;

/** The newest lines of a log. */
export class RecentLines {
  /** By their number: the oldest is `#first`. */
  readonly #lines = new Map<number, string>();
  #first = 0;
  #bytes = 0;
  #added = 0;

  add(line: string): void {
    this.#added++;
    const bytes = Buffer.byteLength(line);
    if (bytes > lineMaxBytes) return;
    this.#lines.set(this.#first + this.#lines.size, line);
    this.#bytes += bytes;
    while (this.#bytes > recentMaxBytes) {
      this.#bytes -= Buffer.byteLength(this.#lines.get(this.#first) ?? "");
      this.#lines.delete(this.#first++);
    }
  }

  /** The lines, the oldest first, and how many others there were. */
  read(): { lines: string[]; omitted: number } {
    return { lines: [...this.#lines.values()], omitted: this.#added - this.#lines.size };
  }
}
