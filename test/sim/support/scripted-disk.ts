/**
 * A disk wrapper for tests that step through a process's calls. A test sees each call, and can hold it, fail it, or act
 * right after it.
 * @module
 */

import type { Disk, DiskFile, DiskSpace, FolderLock, OpenOptions } from "../../../src/host/disk.ts";
import { NoSpaceError } from "../../../src/model/disk-errors.ts";

/** One call of the disk. */
export interface DiskCall {
  readonly name:
    | "open"
    | "read"
    | "write"
    | "sync"
    | "truncate"
    | "close"
    | "remove"
    | "rename"
    | "sync folder"
    | "other";
  readonly path: string;
  /** The position of a read or write, or the new size for a truncation. */
  readonly at: number;
  readonly bytes: number;
  state: "waiting" | "held" | "under way" | "done" | "failed";
}

/** Selects calls. */
export type Match = (call: DiskCall) => boolean;

/** Calls that wait before they take effect, until they are released. */
export interface Hold {
  /** The calls caught so far. */
  readonly held: readonly DiskCall[];
  release(): void;
}

export class ScriptedDisk implements Disk {
  /** All calls so far, in order. */
  readonly calls: DiskCall[] = [];
  readonly #inner: Disk;
  readonly #holds = new Map<Hold, { match: Match; held: DiskCall[]; released: Promise<void> }>();
  readonly #rejections = new Map<Match, "before" | "after">();
  readonly #after = new Map<Match, () => void>();

  constructor(inner: Disk) {
    this.#inner = inner;
  }

  /** Holds matching calls from now on. */
  hold(match: Match): Hold {
    let release = () => {};
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    const held: DiskCall[] = [];
    const hold: Hold = {
      held,
      release: () => {
        this.#holds.delete(hold);
        release();
      },
    };
    this.#holds.set(hold, { match, held, released });
    return hold;
  }

  /** Fails matching calls with ENOSPC until the returned function is called. With "after", they take effect first. */
  reject(match: Match, when: "before" | "after" = "before"): () => void {
    this.#rejections.set(match, when);
    return () => this.#rejections.delete(match);
  }

  /** Calls `act` once, after a matching call has taken effect and before it returns. */
  after(match: Match, act: () => void): void {
    this.#after.set(match, act);
  }

  /** Calls in progress. */
  get inProgress(): DiskCall[] {
    return this.calls.filter(({ state }) => state !== "done" && state !== "failed");
  }

  open(path: string, options: OpenOptions): Promise<DiskFile | undefined> {
    return this.#call({ name: "open", path }, async () => {
      const file = await this.#inner.open(path, options);
      return file && this.#file(path, file);
    });
  }

  list(path: string): Promise<string[] | undefined> {
    return this.#call({ name: "other", path }, () => this.#inner.list(path));
  }

  makeFolder(path: string): Promise<void> {
    return this.#call({ name: "other", path }, () => this.#inner.makeFolder(path));
  }

  rename(from: string, to: string): Promise<void> {
    return this.#call({ name: "rename", path: from }, () => this.#inner.rename(from, to));
  }

  remove(path: string): Promise<void> {
    return this.#call({ name: "remove", path }, () => this.#inner.remove(path));
  }

  syncFolder(path: string): Promise<void> {
    return this.#call({ name: "sync folder", path }, () => this.#inner.syncFolder(path));
  }

  space(path: string): Promise<DiskSpace> {
    return this.#inner.space(path);
  }

  lock(path: string): Promise<FolderLock | undefined> {
    return this.#inner.lock(path);
  }

  #file(path: string, file: DiskFile): DiskFile {
    const read = (into: Uint8Array, at: number) =>
      this.#call({ name: "read", path, at, bytes: into.length }, () => file.read(into, at));
    return {
      size: () => file.size(),
      read,
      readRecent: read,
      write: (parts, at) => {
        const bytes = parts.reduce((sum, part) => sum + part.length, 0);
        return this.#call({ name: "write", path, at, bytes }, () => file.write(parts, at));
      },
      sync: () => this.#call({ name: "sync", path }, () => file.sync()),
      truncate: (size) => this.#call({ name: "truncate", path, at: size }, () => file.truncate(size)),
      close: () => this.#call({ name: "close", path }, () => file.close()),
    };
  }

  async #call<T>(what: Pick<DiskCall, "name" | "path"> & Partial<DiskCall>, make: () => Promise<T>): Promise<T> {
    const call: DiskCall = { at: 0, bytes: 0, state: "waiting", ...what };
    this.calls.push(call);
    for (const { match, held, released } of [...this.#holds.values()]) {
      if (!match(call)) continue;
      held.push(call);
      call.state = "held";
      await released;
    }
    call.state = "under way";
    try {
      this.#checkSpace(call, "before");
      const answer = await make();
      this.#checkSpace(call, "after");
      call.state = "done";
      for (const [match, act] of this.#after) {
        if (!match(call)) continue;
        this.#after.delete(match);
        act();
      }
      return answer;
    } catch (error) {
      call.state = "failed";
      throw error;
    }
  }

  #checkSpace(call: DiskCall, now: "before" | "after"): void {
    for (const [match, when] of this.#rejections) {
      if (when === now && match(call)) throw new NoSpaceError("injected failure: no space left", "ENOSPC");
    }
  }
}

/** Matches calls with this name on one file or, if the path ends in "/", on anything below a folder. */
export function calls(name: DiskCall["name"], path: string): Match {
  return (call) => call.name === name && (path.endsWith("/") ? call.path.startsWith(path) : call.path === path);
}
