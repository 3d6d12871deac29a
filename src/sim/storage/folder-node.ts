import type { SimRandom } from "../common/random.ts";
import { FileNode } from "./file-node.ts";

/** A change of a directory entry: `name` now refers to `node`, or was removed if `node` is undefined. */
interface NameChange {
  readonly name: string;
  readonly node: FileNode | FolderNode | undefined;
}

/**
 * A folder of the simulated disk. It tracks which directory entries processes see, and which are durable. In a
 * power cut, each unsynced change of an entry survives or is lost independently.
 */
export class FolderNode {
  readonly kind = "folder";
  #names = new Map<string, FileNode | FolderNode>();
  #onDisk = new Map<string, FileNode | FolderNode>();
  #changes: NameChange[] = [];
  /** Total number of changes that are durable. */
  #synced = 0;

  get names(): ReadonlyMap<string, FileNode | FolderNode> {
    return this.#names;
  }

  /** Sets or removes a directory entry. */
  set(name: string, node: FileNode | FolderNode | undefined): void {
    if (node) this.#names.set(name, node);
    else this.#names.delete(name);
    this.#changes.push({ name, node });
  }

  /** Simulates corruption by removing an entry from the cache, the disk and the unsynced changes. */
  lose(name: string): void {
    this.#names.delete(name);
    this.#onDisk.delete(name);
    this.#changes = this.#changes.filter((change) => change.name !== name);
  }

  /** Restores a directory entry, in the cache and on the disk. */
  restoreName(name: string, node: FileNode | FolderNode): void {
    this.#names.set(name, node);
    this.#onDisk.set(name, node);
  }

  /** A new folder with copies of all durable contents. */
  copyOfDisk(): FolderNode {
    const copy = new FolderNode();
    for (const [name, node] of this.#onDisk) copy.restoreName(name, node.copyOfDisk());
    return copy;
  }

  /** The number of changes that are durable after a sync that begins now. */
  beginSync(): number {
    return this.#synced + this.#changes.length;
  }

  endSync(upTo: number): void {
    const count = Math.max(upTo - this.#synced, 0);
    for (const change of this.#changes.splice(0, count)) this.#persist(change);
    this.#synced += count;
  }

  /** Applies a power cut. @param survives Lets a test dictate whether an unsynced change survives. */
  powerCut(random: SimRandom, survives?: (name: string, isGiven: boolean) => boolean): void {
    const share = random.pick([0, 1, 0.5]);
    const lastOf = new Map<string, number>();
    for (const [i, { name, node }] of this.#changes.entries()) {
      if (survives ? survives(name, node !== undefined) : random.chance(share)) lastOf.set(name, i);
    }
    for (const i of lastOf.values()) {
      const change = this.#changes[i];
      if (change) this.#persist(change);
    }
    this.#changes = [];
    this.#names = new Map(this.#onDisk);
  }

  #persist({ name, node }: NameChange): void {
    if (node) this.#onDisk.set(name, node);
    else this.#onDisk.delete(name);
  }
}

/** A folder, and all files and folders below it. */
export function* nodesBelow(folder: FolderNode): Generator<{ path: string; node: FileNode | FolderNode }> {
  yield { path: "", node: folder };
  for (const [name, node] of folder.names) {
    if (node instanceof FileNode) yield { path: `/${name}`, node };
    else for (const below of nodesBelow(node)) yield { path: `/${name}${below.path}`, node: below.node };
  }
}
