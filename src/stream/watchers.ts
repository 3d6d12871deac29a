/**
 * Listeners for changes of a stream. The stream subscribes to its log only while it has listeners.
 * @module
 */
import type { Replica } from "../replica/replica.ts";

export class Watchers {
  #replica: Replica | undefined;
  #listeners: Set<() => void> | undefined;
  #stopListening: (() => void) | undefined;

  /** Attaches the local replica, so that its commits wake the listeners. */
  attach(replica: Replica): void {
    this.#replica = replica;
    if (this.#listeners !== undefined && this.#listeners.size > 0) this.#listen();
  }

  detach(): void {
    this.#unlisten();
    this.#replica = undefined;
  }

  /** Calls `listener` at each change, until the returned function is called. */
  add(listener: () => void): () => void {
    this.#listeners ??= new Set();
    const listeners = this.#listeners;
    // Wrap the listener, so that the same function can be added twice.
    const entry = (): void => listener();
    listeners.add(entry);
    if (listeners.size === 1) this.#listen();
    return () => {
      if (listeners.delete(entry) && listeners.size === 0) this.#unlisten();
    };
  }

  wake(): void {
    for (const listener of [...(this.#listeners ?? [])]) listener();
  }

  #listen(): void {
    const replica = this.#replica;
    if (replica === undefined || this.#stopListening !== undefined) return;
    const stopCommits = replica.onCommit(() => {
      this.wake();
      // A checkpoint has replaced the log. It may close the stream without adding records. Reads report any error.
      if (!replica.isLoaded) void Promise.allSettled([replica.ready()]).then(() => this.wake());
    });
    // No commit will follow, so the readers must continue at another node's copy.
    const stopStalls = replica.onLeadership(() => {
      if (replica.isStuck) this.wake();
    });
    this.#stopListening = () => {
      stopCommits();
      stopStalls();
    };
  }

  #unlisten(): void {
    this.#stopListening?.();
    this.#stopListening = undefined;
  }
}
