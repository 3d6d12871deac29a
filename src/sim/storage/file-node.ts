/**
 * A file of the simulated disk. Processes see its cache, but only its durable content remains after a power cut.
 * - A write changes the cache. Each sector becomes durable with the next sync, or at any time before it.
 * - A sync covers all writes that were made before it was called, and no later writes.
 * - After a failed sync, the affected sectors count as clean, whether they are durable or not.
 * @module
 */
import type { SimRandom } from "../common/random.ts";

/** A sector is written completely or not at all. */
export const sectorBytes = 512;

/** Maximum number of versions kept of an unsynced sector. Any of them may survive a power cut. */
const versionsMax = 3;

/** A sync in flight. */
export interface PendingSync {
  /** Ranges of sectors in order, ends exclusive. */
  readonly runs: readonly { readonly from: number; readonly to: number }[];
  /** For sectors that were overwritten after the sync began, their contents when it began. */
  readonly contents: Map<number, Uint8Array>;
  readonly older: Map<number, Uint8Array[]>;
  readonly sizes: readonly number[];
  readonly size: number;
}

/** Lets a test dictate which unsynced parts of a file survive. */
export interface FileSurvival {
  /**
   * Whether a sector survives. True: with its newest content. "first": with the first content written since its last
   * sync.
   */
  sector(sector: number): boolean | "first";
  /** Whether a size change survives. True: the newest size. "largest": the largest size that the file had. */
  size(): boolean | "largest";
}

/** How many sectors of a file were unsynced at a power cut, and how many of those were lost. */
export interface Losses {
  readonly unsynced: number;
  readonly lost: number;
}

export class FileNode {
  readonly kind = "file";
  #cache = new Uint8Array(0);
  #size = 0;
  #disk = new Uint8Array(0);
  #diskSize = 0;
  /** 1 for each sector that was written since the last sync began. */
  #dirty = new Uint8Array(0);
  #dirtyFrom = Number.POSITIVE_INFINITY;
  #dirtyTo = 0;
  /** Earlier contents of dirty sectors. */
  #older = new Map<number, Uint8Array[]>();
  /** Earlier sizes since the last sync. */
  #sizes: number[] = [];
  #syncs: PendingSync[] = [];
  /** The cache may differ from the durable content. */
  #isTouched = false;
  /** Open handles, which learn of failed write-backs. */
  readonly handles = new Set<{ writeBackFailed: boolean }>();

  get size(): number {
    return this.#size;
  }

  get isDirty(): boolean {
    return this.#dirtyTo > this.#dirtyFrom;
  }

  read(into: Uint8Array, at: number): number {
    const end = Math.min(at + into.length, this.#size);
    if (end <= at) return 0;
    into.set(this.#cache.subarray(at, end));
    return end - at;
  }

  /** Writes consecutive parts from `at` on. */
  write(parts: readonly Uint8Array[], at: number): void {
    let end = at;
    for (const { length } of parts) end += length;
    if (end === at) return;
    this.#reserve(end);
    this.#touch(at, end);
    let next = at;
    for (const part of parts) {
      this.#cache.set(part, next);
      next += part.length;
    }
    this.#resize(Math.max(this.#size, end));
  }

  /** Corrupts bytes in the cache, and also on the disk if they are durable. */
  corrupt(at: number, bytes: Uint8Array): void {
    this.#cache.set(bytes, at);
    if (at + bytes.length <= this.#disk.length) this.#disk.set(bytes, at);
  }

  /** Simulates corruption by truncating the file, both in the cache and on the disk. */
  corruptEnd(size: number): void {
    this.#cache.fill(0, size);
    this.#disk.fill(0, size);
    this.#size = size;
    this.#diskSize = size;
    // A sync that a kill interrupted must not bring the old length back at the next power cut.
    const clamp = (sizes: readonly number[]) => sizes.map((before) => Math.min(before, size));
    this.#sizes = clamp(this.#sizes);
    this.#syncs = this.#syncs.map((sync) => ({ ...sync, sizes: clamp(sync.sizes), size: Math.min(sync.size, size) }));
  }

  /** Replaces the content, in the cache and on the disk. */
  restore(content: Uint8Array): void {
    this.#reserve(content.length);
    this.#persist(0, content);
    this.#cache.set(content);
    this.#size = content.length;
    this.#diskSize = content.length;
  }

  /** A copy of the contents that processes see. */
  content(): Uint8Array {
    return this.#cache.slice(0, this.#size);
  }

  /** A new file with the durable content of this one. */
  copyOfDisk(): FileNode {
    const copy = new FileNode();
    copy.restore(this.contentOnDisk());
    return copy;
  }

  /** A copy of the contents on the disk. */
  contentOnDisk(): Uint8Array {
    return this.#disk.slice(0, this.#diskSize);
  }

  truncate(size: number): void {
    this.#reserve(size);
    if (size < this.#size) {
      this.#touch(size, this.#size);
      this.#cache.fill(0, size, this.#size);
    }
    this.#resize(size);
  }

  beginSync(): PendingSync {
    const runs: { from: number; to: number }[] = [];
    for (let sector = this.#dirtyFrom; sector < this.#dirtyTo; sector++) {
      if (this.#dirty[sector] !== 1) continue;
      const last = runs.at(-1);
      if (last?.to === sector) last.to += 1;
      else runs.push({ from: sector, to: sector + 1 });
    }
    if (this.isDirty) this.#dirty.fill(0, this.#dirtyFrom, this.#dirtyTo);
    const sync = { runs, contents: new Map(), older: this.#older, sizes: this.#sizes, size: this.#size };
    this.#clean();
    this.#syncs.push(sync);
    return sync;
  }

  /**
   * The sync succeeded: all writes made before it began are durable, including those of earlier syncs still in flight.
   */
  endSync(sync: PendingSync): void {
    const index = this.#syncs.indexOf(sync);
    for (const done of this.#syncs.splice(0, index + 1)) {
      for (const { from, to } of done.runs)
        this.#persist(from, this.#cache.subarray(from * sectorBytes, to * sectorBytes));
      for (const [sector, content] of done.contents) this.#persist(sector, content);
      this.#diskSize = done.size;
    }
  }

  /**
   * A sync failed: everything that was being synced now counts as clean. Other syncs of the same data don't report the
   * failure.
   */
  failSync(random: SimRandom, survival?: FileSurvival): void {
    for (const failed of this.#syncs.splice(0)) {
      for (const sector of sectorsOf(failed)) {
        const survives = survival ? survival.sector(sector) : random.chance(0.5);
        if (survives) this.#persist(sector, contentOf(failed, sector, this.#cache));
      }
      if (survival ? survival.size() : random.chance(0.5)) this.#diskSize = failed.size;
    }
  }

  /** The kernel's write-back failed: the lost sectors count as clean, but are not durable. */
  failWriteBack(isLost: () => boolean): void {
    for (let sector = this.#dirtyFrom; sector < this.#dirtyTo; sector++) {
      if (this.#dirty[sector] !== 1 || !isLost()) continue;
      this.#dirty[sector] = 0;
      this.#older.delete(sector);
    }
    for (const handle of this.handles) handle.writeBackFailed = true;
  }

  /** Applies a power cut: only durable content remains. Each unsynced sector survives or is lost independently. */
  powerCut(random: SimRandom, survival?: FileSurvival): Losses {
    const share = random.pick([0, 1, 0.5, random.fraction()]);
    let [unsynced, lost] = [0, 0];
    const decideSurvival = (sector: number, versions: readonly Uint8Array[]) => {
      unsynced += 1;
      const survives = survival ? survival.sector(sector) : random.chance(share);
      if (!survives) {
        lost += 1;
        return;
      }
      // Usually the newest version survives, because the disk had time to write it.
      const isNewest = survival ? survives !== "first" : random.chance(0.8);
      const newest = versions.length - 1;
      const older = () => (survival ? 0 : random.between(0, newest));
      const content = versions[isNewest ? newest : older()];
      if (content) this.#persist(sector, content);
    };
    const sizes = [this.#diskSize];
    for (const sync of this.#syncs) {
      for (const sector of sectorsOf(sync)) {
        decideSurvival(sector, [...(sync.older.get(sector) ?? []), contentOf(sync, sector, this.#cache)]);
      }
      sizes.push(...sync.sizes, sync.size);
    }
    for (let sector = this.#dirtyFrom; sector < this.#dirtyTo; sector++) {
      if (this.#dirty[sector] !== 1) continue;
      decideSurvival(sector, [...(this.#older.get(sector) ?? []), sectorOf(this.#cache, sector)]);
    }
    sizes.push(...this.#sizes, this.#size);
    const drawn = sizes[random.between(0, sizes.length - 1)] ?? this.#diskSize;
    const size = survival?.size();
    if (!survival) this.#diskSize = drawn;
    else if (size) this.#diskSize = size === "largest" ? Math.max(...sizes) : this.#size;
    this.#restart();
    return { unsynced, lost };
  }

  /** Replaces the cache by the durable content. */
  #restart(): void {
    this.handles.clear();
    if (!this.#isTouched) return;
    this.#isTouched = false;
    this.#syncs = [];
    this.#dirty.fill(0);
    this.#clean();
    this.#size = this.#diskSize;
    const length = Math.max(this.#disk.length, this.#size);
    if (this.#disk.length < length) this.#disk = grown(this.#disk, length);
    this.#disk.fill(0, this.#size);
    this.#cache = this.#disk.slice();
    if (this.#dirty.length * sectorBytes < length) this.#dirty = grown(this.#dirty, Math.ceil(length / sectorBytes));
  }

  #clean(): void {
    this.#dirtyFrom = Number.POSITIVE_INFINITY;
    this.#dirtyTo = 0;
    this.#older = new Map();
    this.#sizes = [];
  }

  #resize(size: number): void {
    if (size === this.#size) return;
    this.#isTouched = true;
    this.#sizes.push(this.#size);
    this.#size = size;
  }

  /** Called before these bytes change. */
  #touch(from: number, to: number): void {
    this.#isTouched = true;
    const first = Math.floor(from / sectorBytes);
    const end = Math.ceil(to / sectorBytes);
    const watched = this.#syncs.length > 0;
    for (let sector = first; sector < end; sector++) {
      if (this.#dirty[sector] === 1) this.#keepVersion(sector);
      else if (watched) this.#keepForSyncs(sector);
      this.#dirty[sector] = 1;
    }
    this.#dirtyFrom = Math.min(this.#dirtyFrom, first);
    this.#dirtyTo = Math.max(this.#dirtyTo, end);
  }

  #keepVersion(sector: number): void {
    const versions = this.#older.get(sector) ?? [];
    versions.push(sectorOf(this.#cache, sector));
    if (versions.length > versionsMax) versions.shift();
    this.#older.set(sector, versions);
  }

  #keepForSyncs(sector: number): void {
    for (const sync of this.#syncs) {
      const isSynced = sync.runs.some(({ from, to }) => sector >= from && sector < to);
      if (isSynced && !sync.contents.has(sector)) sync.contents.set(sector, sectorOf(this.#cache, sector));
    }
  }

  /** Makes whole sectors of content durable, starting at `sector`. */
  #persist(sector: number, content: Uint8Array): void {
    const at = sector * sectorBytes;
    if (this.#disk.length < at + content.length) this.#disk = grown(this.#disk, at + content.length);
    this.#disk.set(content, at);
  }

  #reserve(bytes: number): void {
    const whole = Math.ceil(bytes / sectorBytes) * sectorBytes;
    if (this.#cache.length >= whole) return;
    this.#cache = grown(this.#cache, whole);
    const sectors = this.#cache.length / sectorBytes;
    if (this.#dirty.length < sectors) this.#dirty = grown(this.#dirty, sectors);
  }
}

function* sectorsOf(sync: PendingSync): Generator<number> {
  for (const { from, to } of sync.runs) for (let sector = from; sector < to; sector++) yield sector;
}

function contentOf(sync: PendingSync, sector: number, cache: Uint8Array): Uint8Array {
  return sync.contents.get(sector) ?? sectorOf(cache, sector);
}

function sectorOf(bytes: Uint8Array, sector: number): Uint8Array {
  return bytes.slice(sector * sectorBytes, (sector + 1) * sectorBytes);
}

/** A copy of `bytes`, enlarged to at least `length` and to a multiple of the sector size. */
function grown(bytes: Uint8Array<ArrayBuffer>, length: number): Uint8Array<ArrayBuffer> {
  const larger = new Uint8Array(Math.ceil(Math.max(length, bytes.length * 2, 4096) / sectorBytes) * sectorBytes);
  larger.set(bytes);
  return larger;
}
