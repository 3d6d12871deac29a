/**
 * A simulated disk that gives only the guarantees listed in docs/disk.md. All other behavior is random, and determined
 * by the seed.
 * - Processes use the disk through `attach`. Each call takes effect and returns after a random delay.
 * - A kill ends one process. Its completed writes stay visible. A call in flight takes effect completely, partly or not
 *   at all.
 * - A power cut ends all processes. Each unsynced sector and each unsynced directory entry survives or is lost
 *   independently.
 * @module
 */
import { DiskError, NoSpaceError } from "../base/disk-errors.ts";
import type { Disk, DiskSpace } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import { FileNode, type FileSurvival } from "./file-node.ts";
import { FolderNode, nodesBelow } from "./folder-node.ts";
import { firstOf, ProcessDisk } from "./process-disk.ts";
import type { SimRandom } from "./random.ts";
import type { Timeline } from "./timeline.ts";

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

const blockBytes = 4096;

export class SimDisk {
  readonly timeline: Timeline;
  /** Decides the outcome of each call. A run may replace it. */
  random: SimRandom;
  readonly tally: Tally;
  /** Size of the volume. A run may change it. */
  totalBytes: number;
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

  constructor(options: { timeline: Timeline; random: SimRandom; totalBytes: number; tally: Tally }) {
    this.timeline = options.timeline;
    this.random = options.random;
    this.totalBytes = options.totalBytes;
    this.tally = options.tally;
  }

  /** Connects a new process. */
  attach(): Disk & Pick<ProcessDisk, "kill" | "isAlive" | "openFiles" | "onCall"> {
    const process = new ProcessDisk(this);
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
    return { freeBytes: Math.max(this.totalBytes - this.#usedBytes, 0), totalBytes: this.totalBytes };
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
      this.allocate(blockBytes, path);
      folder.set(name, new FolderNode());
    }
  }

  makeFile(path: string): FileNode {
    const { folder, name } = this.above(path);
    this.allocate(0, path);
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
    for (const { node } of nodesBelow(this.#root)) {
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
