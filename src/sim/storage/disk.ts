/**
 * A simulated disk that gives only the guarantees listed in docs/internals/disk.md. All other behavior is random, and
 * determined by the seed.
 * - Processes use the disk through `attach`. Each call takes effect and returns after a random delay.
 * - A kill ends one process. Its completed writes stay visible. A call in flight takes effect completely, partly or not
 *   at all.
 * - A power cut ends all processes. Each unsynced sector and each unsynced directory entry survives or is lost
 *   independently.
 * @module
 */
import { assert } from "../../base/assert.ts";
import type { Disk, DiskFile, DiskSpace, FolderLock, OpenOptions } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { noInodes } from "../../model/disk-advice.ts";
import { DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import type { SimRandom } from "../common/random.ts";
import type { Timeline } from "../common/timeline.ts";
import { FileNode, type FileSurvival, type PendingSync } from "./file-node.ts";
import { FolderNode, nodesBelow } from "./folder-node.ts";

/** Probabilities of faults for each call. */
export interface DiskFaults {
  readonly syncFails: number;
  /** The kernel's background write-back fails before the call. */
  readonly writeBackFails: number;
  /** Overwriting needs space, too, as on a copy-on-write file system. */
  readonly copyOnWrite: boolean;
}

/** Lets a test dictate outcomes. Outcomes that the test doesn't specify are random. */
export interface DiskScript {
  /** Whether this sync fails. */
  readonly syncFails?: (path: string) => boolean;
  /** Whether this sync of a file reports success without any effect. Real disks must not do that. */
  readonly syncLies?: (path: string) => boolean;
  /** Which unsynced changes are on the disk after a power cut or a failed sync. */
  readonly survives?: {
    /**
     * Whether a sector survives. True: with its newest content. "first": with the first content written since its last
     * sync.
     */
    sector(path: string, sector: number): boolean | "first";
    /** Whether a size change survives. True: the newest size. "largest": the largest size that the file had. */
    size(path: string): boolean | "largest";
    /** Whether the creation (`isGiven`) or removal of a directory entry survives. */
    name(path: string, isGiven: boolean): boolean;
  };
}

/** Number of occurrences by event. */
export type Tally = Map<string, number>;

type Deliver = (settle: () => void) => void;

const blockBytes = 4096;

export class SimDisk {
  readonly timeline: Timeline;
  /** Decides the outcome of each call. A run may replace it. */
  random: SimRandom;
  readonly tally: Tally;
  /** Size of the volume. A run may change it. */
  totalBytes: number;
  /** How many files and folders the volume can hold; undefined if there is no fixed number. A run may change it. */
  totalInodes: number | undefined;
  /** The space that other programs take. */
  foreignBytes = 0;
  /** Factor for the duration of each call. */
  slowness = 1;
  faults: DiskFaults = { syncFails: 0, writeBackFails: 0, copyOnWrite: false };
  script: DiskScript = {};
  /** Receives each call and fault as a line. */
  trace: ((line: string) => void) | undefined;
  /** Called before each write. */
  onWrite: ((path: string, parts: readonly Uint8Array[], at: number) => void) | undefined;
  #root = new FolderNode();
  readonly #processes = new Set<ProcessDisk>();
  readonly #locks = new Map<string, ProcessDisk>();
  #usedBytes = 0;
  #usedInodes = 0;

  constructor(options: { timeline: Timeline; random: SimRandom; totalBytes: number; tally: Tally }) {
    this.timeline = options.timeline;
    this.random = options.random;
    this.totalBytes = options.totalBytes;
    this.tally = options.tally;
  }

  /** Connects a new process. @param deliver Passes the result of a call to the process. */
  attach(
    deliver: Deliver = (settle) => settle(),
  ): Disk & Pick<ProcessDisk, "kill" | "isAlive" | "openFiles" | "onCall"> {
    const process = new ProcessDisk(this, deliver);
    this.#processes.add(process);
    return process;
  }

  /** Ends all processes, and drops the contents of the cache. */
  powerCut(): void {
    for (const process of this.#processes) process.kill();
    let [unsynced, lost] = [0, 0];
    // Folders come first, because their entries decide which files exist.
    const { survives } = this.script;
    for (const { path, node } of nodesBelow(this.#root)) {
      if (!(node instanceof FolderNode)) continue;
      node.powerCut(this.random, survives && ((name, isGiven) => survives.name(`${path}/${name}`, isGiven)));
    }
    const seen = new Set<FileNode>();
    for (const { path, node } of nodesBelow(this.#root)) {
      if (!(node instanceof FileNode) || seen.has(node)) continue;
      seen.add(node);
      const losses = node.powerCut(this.random, this.survivalOf(path));
      unsynced += losses.unsynced;
      lost += losses.lost;
    }
    this.count(lost > 0 ? "power cut that lost sectors" : "power cut");
    this.trace?.(`power cut: ${lost} of ${unsynced} unsynced sectors are lost`);
    this.#recount();
  }

  /** A copy of the durable contents, for `restoreCopy`. */
  image(): FolderNode {
    return this.#root.copyOfDisk();
  }

  /** Ends all processes, and restores the disk from an earlier copy. */
  restoreCopy(image: FolderNode): void {
    for (const process of this.#processes) process.kill();
    this.#root = image.copyOfDisk();
    this.#recount();
    this.trace?.("an old copy of the disk is restored");
  }

  /** Whether a sync of this file or folder fails. */
  syncFails(path: string): boolean {
    return this.script.syncFails ? this.script.syncFails(path) : this.random.chance(this.faults.syncFails);
  }

  /** The script's decisions about which parts of a file survive. */
  survivalOf(path: string): FileSurvival | undefined {
    const { survives } = this.script;
    return survives && { sector: (sector) => survives.sector(path, sector), size: () => survives.size(path) };
  }

  count(what: string): void {
    this.tally.set(what, (this.tally.get(what) ?? 0) + 1);
  }

  /** All files, in the order of their paths. */
  files(): { path: string; node: FileNode }[] {
    const files: { path: string; node: FileNode }[] = [];
    for (const { path, node } of nodesBelow(this.#root)) if (node instanceof FileNode) files.push({ path, node });
    return files.sort((a, b) => (a.path < b.path ? -1 : 1));
  }

  /** A digest of all paths with their visible and their durable contents. */
  fingerprint(hash: Hash): string {
    const digest = new Uint8Array(32);
    for (const { path, node } of this.files()) {
      hash.sha256Into([digest, new TextEncoder().encode(path), node.content(), node.contentOnDisk()], digest, 0);
    }
    return [...digest].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  }

  get space(): DiskSpace {
    const { totalBytes, totalInodes } = this;
    const space = { freeBytes: Math.max(totalBytes - this.foreignBytes - this.#usedBytes, 0), totalBytes };
    if (totalInodes === undefined) return space;
    return { ...space, freeInodes: Math.max(totalInodes - this.#usedInodes, 0), totalInodes };
  }

  get usedInodes(): number {
    return this.#usedInodes;
  }

  /** The file or folder at this path, if there is one. */
  find(path: string): FileNode | FolderNode | undefined {
    let node: FileNode | FolderNode | undefined = this.#root;
    for (const name of partsOf(path)) node = node instanceof FolderNode ? node.names.get(name) : undefined;
    return node;
  }

  /** Returns the parent folder of a path. @throws {DiskError} if it doesn't exist. */
  above(path: string): { folder: FolderNode; name: string } {
    const parts = partsOf(path);
    const name = parts.pop() ?? "";
    const folder = this.find(`/${parts.join("/")}`);
    if (!(folder instanceof FolderNode)) throw new DiskError(`${path}: no such folder`, "ENOENT");
    return { folder, name };
  }

  makeFolder(path: string): void {
    const parts = partsOf(path);
    for (let depth = 1; depth <= parts.length; depth++) {
      const { folder, name } = this.above(`/${parts.slice(0, depth).join("/")}`);
      if (folder.names.has(name)) continue;
      this.#allocateInode(blockBytes, path);
      folder.set(name, new FolderNode());
    }
  }

  makeFile(path: string): FileNode {
    const { folder, name } = this.above(path);
    this.#allocateInode(0, path);
    const file = new FileNode();
    folder.set(name, file);
    return file;
  }

  rename(from: string, to: string): void {
    const source = this.above(from);
    const node = source.folder.names.get(source.name);
    if (!node) throw new DiskError(`${from}: no such file or folder`, "ENOENT");
    const target = this.above(to);
    const old = target.folder.names.get(target.name);
    if (old instanceof FolderNode && old.names.size > 0) throw new DiskError(`${to}: not empty`, "ENOTEMPTY");
    this.allocate(0, to);
    target.folder.set(target.name, node);
    source.folder.set(source.name, undefined);
    this.#recount();
  }

  remove(path: string): void {
    const node = this.find(path);
    if (!node) return;
    if (node instanceof FolderNode) for (const name of [...node.names.keys()]) this.remove(`${path}/${name}`);
    const { folder, name } = this.above(path);
    folder.set(name, undefined);
    this.#recount();
  }

  /** Writes as much as fits. @throws {NoSpaceError} if the volume is full. A part may have been written. */
  write(file: FileNode, path: string, parts: readonly Uint8Array[], at: number): void {
    this.onWrite?.(path, parts, at);
    let length = 0;
    for (const part of parts) length += part.length;
    const free = this.space.freeBytes;
    const needed = blocks(Math.max(file.size, at + length)) - blocks(file.size);
    const spareBytes = this.faults.copyOnWrite ? Math.min(free, free + needed - length) : free - needed;
    if (spareBytes >= 0) {
      file.write(parts, at);
      this.#usedBytes += needed;
      return;
    }
    const fit = Math.max(Math.min(length, blocks(file.size) + (free - (free % blockBytes)) - at), 0);
    const before = blocks(file.size);
    file.write(firstOf(parts, this.faults.copyOnWrite ? this.random.between(0, fit) : fit), at);
    this.#usedBytes += blocks(file.size) - before;
    this.count("write failed: no space");
    throw new NoSpaceError("no space left on the simulated disk", "ENOSPC");
  }

  truncate(file: FileNode, size: number): void {
    this.#usedBytes += blocks(size) - blocks(file.size);
    file.truncate(size);
  }

  lock(path: string, process: ProcessDisk): boolean {
    const holder = this.#locks.get(path);
    if (holder?.isAlive) return false;
    this.#locks.set(path, process);
    return true;
  }

  unlock(path: string): void {
    this.#locks.delete(path);
  }

  /** @throws {NoSpaceError} if the volume is full. */
  allocate(bytes: number, path: string): void {
    if (this.space.freeBytes < Math.max(bytes, 1)) throw new NoSpaceError(`${path}: no space left`, "ENOSPC");
    this.#usedBytes += bytes;
  }

  #allocateInode(bytes: number, path: string): void {
    if (this.space.freeInodes === 0) throw new NoSpaceError(`${path}: no inode left`, noInodes);
    this.allocate(bytes, path);
    this.#usedInodes += 1;
  }

  /**
   * Simulates a failed write-back. A random file loses some of its dirty pages. If `only` is given, the file at that
   * path loses all of them.
   */
  failWriteBack(only?: string): void {
    const dirty = [...nodesBelow(this.#root)].filter(({ path, node }) => {
      return node instanceof FileNode && node.isDirty && (only === undefined || path === only);
    });
    const [first, ...rest] = dirty;
    if (!first) return;
    const { path, node } = this.random.pick([first, ...rest]);
    if (!(node instanceof FileNode)) return;
    node.failWriteBack(() => only !== undefined || !this.random.chance(0.5));
    this.count(node.handles.size > 0 ? "write-back failed" : "write-back failed without an open file");
    this.trace?.(`the write-back of ${path} fails`);
  }

  #recount(): void {
    this.#usedBytes = 0;
    this.#usedInodes = 0;
    for (const { node } of nodesBelow(this.#root)) {
      this.#usedInodes += 1;
      this.#usedBytes += node instanceof FileNode ? blocks(node.size) : blockBytes;
    }
  }
}

function partsOf(path: string): string[] {
  return path.split("/").filter((part) => part !== "");
}

function blocks(bytes: number): number {
  return Math.ceil(bytes / blockBytes) * blockBytes;
}

/** A call that has not taken effect yet. */
interface DiskCall {
  /** Applies the call completely, partly or not at all when the process is killed. */
  readonly killed: () => void;
}

/** Shortest and longest duration of a call, in milliseconds. */
const quick: readonly [number, number] = [0.005, 0.2];

const syncing: readonly [number, number] = [0.1, 8];

/** The disk as one process uses it. The process may be killed at any time while a call is in flight. */
export class ProcessDisk implements Disk {
  readonly #disk: SimDisk;
  readonly #deliver: Deliver;
  readonly #calls = new Set<DiskCall>();
  readonly #open = new Set<SimFile>();
  isAlive = true;
  /** Called before each call, with its name and path. */
  onCall: (what: string, path: string) => void = () => {};

  constructor(disk: SimDisk, deliver: Deliver) {
    this.#disk = disk;
    this.#deliver = deliver;
  }

  /** Paths of the open files. */
  get openFiles(): string[] {
    return [...this.#open].map(({ path }) => path);
  }

  /** Ends the process. */
  kill(): void {
    if (!this.isAlive) return;
    this.isAlive = false;
    for (const call of this.#calls) call.killed();
    this.#calls.clear();
    for (const file of this.#open) file.forget();
    this.#open.clear();
  }

  open(path: string, options: OpenOptions): Promise<DiskFile | undefined> {
    return this.call("open", path, quick, () => {
      const found = this.#disk.find(path) ?? (options.create ? this.#disk.makeFile(path) : undefined);
      if (!found) return undefined;
      if (!(found instanceof FileNode)) throw new DiskError(`${path} is a folder`, "EISDIR");
      const file = new SimFile(path, found, this.#disk, this);
      this.#open.add(file);
      return file;
    });
  }

  list(path: string): Promise<string[] | undefined> {
    return this.call("list", path, quick, () => {
      const folder = this.#disk.find(path);
      return folder instanceof FolderNode ? [...folder.names.keys()] : undefined;
    });
  }

  makeFolder(path: string): Promise<void> {
    return this.call("make folder", path, quick, () => this.#disk.makeFolder(path));
  }

  rename(from: string, to: string): Promise<void> {
    return this.call(
      "rename",
      from,
      quick,
      () => this.#disk.rename(from, to),
      undefined,
      () => `to ${to}`,
    );
  }

  remove(path: string): Promise<void> {
    return this.call("remove", path, quick, () => this.#disk.remove(path));
  }

  syncFolder(path: string): Promise<void> {
    const folder = this.#disk.find(path);
    const upTo = folder instanceof FolderNode ? folder.beginSync() : 0;
    return this.call("sync folder", path, syncing, () => {
      if (!(folder instanceof FolderNode)) throw new DiskError(`${path}: no such folder`, "ENOENT");
      this.#disk.count("folder sync");
      if (this.#disk.syncFails(path)) throw this.syncFailed(path);
      folder.endSync(upTo);
    });
  }

  space(path: string): Promise<DiskSpace> {
    return this.call("space", path, quick, () => this.#disk.space);
  }

  lock(path: string): Promise<FolderLock | undefined> {
    return this.call("lock", path, quick, () => {
      if (!this.#disk.lock(path, this)) return undefined;
      return {
        release: () => this.call("unlock", path, quick, () => this.#disk.unlock(path)),
      };
    });
  }

  syncFailed(path: string): DiskError {
    this.#disk.count("failed sync");
    this.#disk.trace?.(`the sync of ${path} fails`);
    return new DiskError(`Cannot sync ${path}: simulated`, "EIO");
  }

  closed(file: SimFile): void {
    this.#open.delete(file);
  }

  /**
   * Makes a call: runs `effect` after a random delay, and resolves with its result. `details` is added to the trace.
   */
  call<T>(
    what: string,
    path: string,
    durationMs: readonly [number, number],
    effect: () => T,
    killed: () => void = () => this.#halfDone(effect),
    details: () => string = () => "",
  ): Promise<T> {
    const { timeline, random, faults } = this.#disk;
    if (!this.isAlive) return new Promise(() => {});
    this.onCall(what, path);
    if (random.chance(faults.writeBackFails)) this.#disk.failWriteBack();
    const [least, most] = durationMs;
    const takesMs = this.#disk.slowness * least * (most / least) ** random.fraction();
    const call: DiskCall = { killed };
    this.#calls.add(call);
    return new Promise<T>((resolve, reject) => {
      timeline.after(takesMs, () => {
        if (!this.isAlive) return;
        this.#calls.delete(call);
        const { trace } = this.#disk;
        try {
          const answer = effect();
          trace?.(`${what} ${path} ${details()}`);
          this.#deliver(() => resolve(answer));
        } catch (error) {
          trace?.(`${what} ${path} ${details()}: ${error instanceof Error ? error.message : error}`);
          this.#deliver(() => reject(error));
        }
      });
    });
  }

  /** Called when the process is killed. Decides at random whether a call in flight still takes effect. */
  #halfDone(effect: () => unknown): void {
    if (!this.#disk.random.chance(0.5)) return;
    try {
      effect();
    } catch {
      // The process that would get the error was killed.
    }
  }
}

export class SimFile implements DiskFile {
  readonly path: string;
  readonly #node: FileNode;
  readonly #disk: SimDisk;
  readonly #process: ProcessDisk;
  #isOpen = true;
  /** Set by a failed write-back. The next sync of this handle reports it. */
  writeBackFailed = false;

  constructor(path: string, node: FileNode, disk: SimDisk, process: ProcessDisk) {
    this.path = path;
    this.#node = node;
    this.#disk = disk;
    this.#process = process;
    node.handles.add(this);
  }

  /** Releases the handle, when the file is closed or its process is killed. */
  forget(): void {
    this.#isOpen = false;
    this.#node.handles.delete(this);
  }

  size(): Promise<number> {
    return this.#call("size", quick, () => this.#node.size);
  }

  read(into: Uint8Array, at: number): Promise<number> {
    const details = () => `${into.length} at ${at}`;
    return this.#call("read", quick, () => this.#node.read(into, at), undefined, details);
  }

  readRecent(into: Uint8Array, at: number): Promise<number> {
    return this.read(into, at);
  }

  write(parts: readonly Uint8Array[], at: number): Promise<void> {
    // The bytes are copied only when the call takes effect. This reveals callers that modify their buffers during a
    // write.
    let total = 0;
    for (const { length } of parts) total += length;
    const effect = () => this.#disk.write(this.#node, this.path, parts, at);
    const part = () => {
      const { random } = this.#disk;
      const some = random.pick([0, total, random.between(0, total)]);
      try {
        this.#disk.write(this.#node, this.path, firstOf(parts, some), at);
      } catch {
        // The process that would get the error was killed.
      }
    };
    return this.#call("write", quick, effect, part, () => `${total} at ${at}`);
  }

  sync(): Promise<void> {
    const sync: PendingSync = this.#node.beginSync();
    const effect = () => {
      this.#disk.count("sync");
      if (this.writeBackFailed || this.#disk.syncFails(this.path)) {
        this.writeBackFailed = false;
        this.#node.failSync(this.#disk.random, this.#disk.survivalOf(this.path));
        throw this.#process.syncFailed(this.path);
      }
      if (this.#disk.script.syncLies?.(this.path)) this.#node.failSync(this.#disk.random);
      else this.#node.endSync(sync);
    };
    // After a kill, the data is still being written back. Whether it survives is decided at the next power cut.
    return this.#call("sync", syncing, effect, () => {});
  }

  truncate(size: number): Promise<void> {
    const effect = () => this.#disk.truncate(this.#node, size);
    return this.#call("truncate", quick, effect, undefined, () => `to ${size}`);
  }

  close(): Promise<void> {
    assert(this.#isOpen, `${this.path} is closed twice`);
    return this.#call("close", quick, () => {
      this.forget();
      this.#process.closed(this);
    });
  }

  #call<T>(
    what: string,
    durationMs: readonly [number, number],
    effect: () => T,
    killed?: () => void,
    details?: () => string,
  ): Promise<T> {
    // A kill closes all files. Calls of a killed process never return.
    assert(this.#isOpen || !this.#process.isAlive, `${this.path} is used after close`);
    return this.#process.call(what, this.path, durationMs, effect, killed, details);
  }
}

/** The first `bytes` bytes of consecutive parts. */
export function firstOf(parts: readonly Uint8Array[], bytes: number): Uint8Array[] {
  const first: Uint8Array[] = [];
  let left = bytes;
  for (const part of parts) {
    if (left <= 0) break;
    first.push(part.subarray(0, left));
    left -= part.length;
  }
  return first;
}
