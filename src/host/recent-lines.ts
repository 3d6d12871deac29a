const recentMaxBytes = 1 << 20;
/** A line that is longer than this is dropped, so that it doesn't push out the other lines. */
const lineMaxBytes = 64 << 10;

/** The newest lines of a log. */
export class RecentLines {
  /** Keyed by consecutive numbers, from `#first` on. */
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

  /** The retained lines, the oldest first, and the number of dropped lines. */
  read(): { lines: string[]; omitted: number } {
    return { lines: [...this.#lines.values()], omitted: this.#added - this.#lines.size };
  }
}
