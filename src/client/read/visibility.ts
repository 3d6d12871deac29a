/**
 * Lets a hidden page give up its connections.
 * @module
 */

/** Options of reads that follow. */
export interface VisibilityOptions {
  /**
   * With "pause", a hidden page closes its connection, and continues without a gap when it is shown again. Browsers
   * share six HTTP/1.1 connections among all tabs. Has no effect outside of pages.
   */
  readonly whenHidden?: "pause" | undefined;
}

export function isPaused({ whenHidden }: VisibilityOptions): boolean {
  return whenHidden === "pause" && globalThis.document?.hidden === true;
}

/**
 * Runs `read` while the page is visible. Hiding the page aborts the signal of that run, and showing it starts the next
 * one. Ends when a run ends for another reason.
 */
export async function* whileVisible<T>(
  { whenHidden }: VisibilityOptions,
  signal: AbortSignal,
  read: (signal: AbortSignal) => AsyncIterable<T>,
): AsyncGenerator<T, void> {
  const page: Document | undefined = globalThis.document;
  if (whenHidden !== "pause" || page === undefined) return yield* read(signal);
  while (!signal.aborted) {
    const changed = new AbortController();
    const run = AbortSignal.any([signal, changed.signal]);
    page.addEventListener("visibilitychange", () => changed.abort(), { signal: run });
    try {
      if (page.hidden) await new Promise((resolve) => run.addEventListener("abort", resolve));
      else yield* read(run);
      if (!run.aborted) return;
    } catch (error) {
      if (!run.aborted) throw error;
    } finally {
      changed.abort();
    }
  }
}
