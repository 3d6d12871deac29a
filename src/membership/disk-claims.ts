/**
 * Distinguishes a copy of a data folder from its original. Both have the same disk id and would act as the same
 * replica, so only one of them may be active in the cluster, and always the same one.
 * - A starting process draws a random number, its *instance*. An active node with the same disk id records that number
 *   in its own data folder as a *claim*, and answers once the write is durable (`confirm`).
 * - The starting process then reads its own folder (`resolve`). If the number is there, two processes share one folder.
 *   Otherwise there are two folders, and this one is the copy. The process records that in its folder, so that the node
 *   stays out of the cluster even after a restart, whether or not the original is running.
 * Without a confirmation, a duplicate disk id proves nothing: the volume may have been moved from the other process to
 * this one.
 * @module
 */
import type { BootstrapFile, CopyRecord } from "./bootstrap-file.ts";
import type { DiskClaim } from "./types.ts";

export interface DiskClaimsOptions {
  /** The claim of this process. */
  readonly own: DiskClaim;
  readonly file: BootstrapFile;
  /**
   * Whether the data folder that this process opened is still at its path: it may have been moved, or its volume
   * unmounted.
   */
  readonly hasFolder: () => Promise<boolean>;
  /** Called when a claim could not be written. */
  readonly failed: (error: unknown) => void;
}

/**
 * `sameFolder`: two processes share this data folder. `copy`: this data folder is a copy, and that is now recorded in
 * it.
 */
export type Verdict = { readonly kind: "sameFolder" } | { readonly kind: "copy"; readonly copy: CopyRecord };

const confirmedMax = 1_000;

export class DiskClaims {
  readonly #options: DiskClaimsOptions;
  /**
   * The pending or finished write of each claim, by instance. Nodes of older versions repeat their handshake every
   * second, which must not cause a write each time.
   */
  readonly #confirmed = new Map<string, Promise<void>>();

  constructor(options: DiskClaimsOptions) {
    this.#options = options;
  }

  /**
   * The record that marks this folder as a copy. Undefined if there is none, or if the folder has since been given a
   * new disk id.
   */
  get copy(): CopyRecord | undefined {
    const { file, own } = this.#options;
    return file.copy?.diskId === own.disk ? file.copy : undefined;
  }

  /**
   * Writes a claim into the data folder, and resolves with whether it is durable. Only an active node may call this.
   */
  async confirm({ disk, instance }: DiskClaim): Promise<boolean> {
    const { own, file, hasFolder, failed } = this.#options;
    if (disk !== own.disk || instance === own.instance) return false;
    try {
      if (!(await hasFolder())) return false;
      const known = this.#confirmed.get(instance);
      if (!known && this.#confirmed.size >= confirmedMax) this.#confirmed.clear();
      const written = known ?? file.addClaim(instance);
      this.#confirmed.set(instance, written);
      await written;
      return true;
    } catch (error) {
      this.#confirmed.delete(instance);
      failed(error);
      return false;
    }
  }

  /** Records that the cluster has changed its voters since this folder was copied. A failed write is only reported. */
  async recordOutdated(accordingTo: string): Promise<CopyRecord> {
    const { own, file, failed } = this.#options;
    const copy = { diskId: own.disk, original: accordingTo, isOutdated: true } as const;
    await file.saveCopy(copy).catch(failed);
    return copy;
  }

  /**
   * Decides whether the folder is shared or a copy, after an active node has confirmed this process's claim.
   * @param original The peer address of that node.
   * @throws {DataFolderError | NoSpaceError | DiskError} The folder can't be read or written.
   */
  async resolve(original: string): Promise<Verdict> {
    const { own, file } = this.#options;
    if (await file.hasClaim(own.instance)) return { kind: "sameFolder" };
    const copy = { diskId: own.disk, original };
    await file.saveCopy(copy);
    return { kind: "copy", copy };
  }
}
