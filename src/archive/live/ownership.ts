/**
 * Decides whether this node's cluster owns the archive. The answer is never cached: another cluster may adopt the
 * archive, or a shared folder may be unmounted, at any time.
 * @module
 */

import { sleep } from "../../base/sleep.ts";
import { hex } from "../../base/units.ts";
import type { Clock } from "../../host/clock.ts";
import { ArchiveError, type ArchiveWords } from "../archive-error.ts";
import { archiveFolder, rangeOfKey } from "../objects.ts";
import { claimOwner, type Owner, ownerKey, readOwner, writeOwner } from "../owner.ts";
import type { Store } from "../store.ts";

/** The ids in the cluster's catalogue. */
export interface CatalogueIds {
  readonly clusterId: Uint8Array;
  /** Undefined until the cluster first uses its archive. */
  readonly archiveId: Uint8Array | undefined;
  readonly claimId?: string | undefined;
}

/**
 * How the store relates to this cluster.
 * - `owned`: the cluster may upload, evict and delete.
 * - `adoptable`: it has the cluster's archive, but another cluster owns it, or none.
 * - `foreign`: it has another archive, or a claim of this cluster that the first use has not chosen.
 * - `absent`: it has no owner object.
 */
export type Standing = "owned" | "adoptable" | "foreign" | "absent";

export class Ownership {
  readonly #store: Store;
  readonly #clock: Clock;
  readonly #ids: () => CatalogueIds;

  constructor(store: Store, clock: Clock, ids: () => CatalogueIds) {
    this.#store = store;
    this.#clock = clock;
    this.#ids = ids;
  }

  /** This cluster as an owner. */
  get self(): Owner & { readonly clusterId: string } {
    const { clusterId, archiveId = clusterId, claimId } = this.#ids();
    return { archiveId: hex(archiveId), clusterId: hex(clusterId), ...(claimId && { claimId }) };
  }

  /** @throws {ArchiveError} */
  async read(): Promise<{ readonly standing: Standing; readonly owner: Owner | undefined }> {
    const owner = await readOwner(this.#store);
    const { archiveId, clusterId } = this.self;
    if (owner?.archiveId !== archiveId) return { standing: owner === undefined ? "absent" : "foreign", owner };
    if (this.#isAbandoned(owner)) return { standing: "foreign", owner };
    return { standing: owner.clusterId === clusterId ? "owned" : "adoptable", owner };
  }

  /** @throws {ArchiveError} The store doesn't have this cluster's archive. */
  async checkReadable(): Promise<"owned" | "adoptable"> {
    const { standing, owner } = await this.read();
    if (standing === "absent" || standing === "foreign")
      throw new ArchiveError(this.explain(standing, owner), "location");
    return standing;
  }

  /** A node whose catalogue lags behind its streams can't tell yet which claim counts. @throws {ArchiveError} */
  checkInUse(): void {
    if (this.#ids().archiveId !== undefined) return;
    throw new ArchiveError({
      why: "This node has not learned of the archive's first use yet",
      hint: "Try again in a moment",
    });
  }

  /** Must precede each upload, eviction and deletion. @throws {ArchiveError} */
  async check(): Promise<void> {
    this.checkInUse();
    await this.#checkOwned();
  }

  async #checkOwned(): Promise<void> {
    const { standing, owner } = await this.read();
    // rule only-the-owner-writes: a restored cluster would apply its retention to the objects of its original
    if (standing !== "owned") throw new ArchiveError(this.explain(standing, owner));
  }

  /** Before the cluster's first use of an archive: makes it the owner, unless the store has one. @throws {ArchiveError} */
  async claim(claimId?: string): Promise<void> {
    const isFirstUse = this.#ids().archiveId === undefined;
    if (isFirstUse && (await this.read()).standing === "absent") {
      // The sweep would take any objects for those of deleted streams.
      if (await this.#hasObjects()) throw new ArchiveError(this.explain("foreign", undefined));
      await this.#claimAbsent({ ...this.self, ...(claimId && { claimId }) });
    }
    await this.#checkOwned();
  }

  /**
   * Makes this cluster the owner of its archive. Returns the previous owner.
   * @param force Also adopts a store without an owner object, or with an abandoned one.
   * @throws {ArchiveError}
   */
  async adopt({ force }: { readonly force: boolean }): Promise<Owner | undefined> {
    if (this.#ids().archiveId === undefined)
      throw new ArchiveError({
        why: "This cluster has never archived a stream",
        hint: "Set a stream's local retention instead",
      });
    const { standing, owner } = await this.read();
    if (standing === "owned") return owner;
    const needsForce = standing === "absent" || this.#isAbandoned(owner);
    if (needsForce ? !force : standing === "foreign") throw new ArchiveError(this.explain(standing, owner));
    if (standing === "absent") await this.#claimAbsent(this.self);
    else await writeOwner(this.#store, this.self);
    await this.check();
    return owner;
  }

  /** A message for the operator. */
  explain(standing: Exclude<Standing, "owned">, owner: Owner | undefined): ArchiveWords {
    const { name } = this.#store;
    switch (standing) {
      case "absent":
        return {
          why: `${name} has no object ${ownerKey}`,
          hint: `Check that --archive names this cluster's archive, and that a shared folder is mounted. If that object is lost, run "tailrace archive adopt --force"`,
        };
      case "foreign":
        if (this.#isAbandoned(owner))
          return {
            why: `${name} is not the location that this cluster has chosen: a failed first use has left its ${ownerKey}`,
            hint: 'Give this node the --archive of the others, or run "tailrace archive adopt --force" if all nodes report this',
          };
        return {
          why: `${name} has the archive of another cluster${owner === undefined ? "" : ` (${owner.clusterId ?? owner.archiveId})`}`,
          hint: "Give --archive a location of this cluster's own",
        };
      case "adoptable":
        return owner?.clusterId === undefined
          ? {
              why: `${name} is a backup's copy of the archive, so this cluster only reads it`,
              hint: 'To use it as the archive, run "tailrace archive adopt"',
            }
          : {
              why: `Cluster ${owner.clusterId} owns the archive at ${name}, so this cluster only reads it`,
              hint: 'If that cluster is gone for good, run "tailrace archive adopt"',
            };
    }
  }

  #isAbandoned(owner: Owner | undefined): boolean {
    const { clusterId, claimId } = this.self;
    return claimId !== undefined && owner?.clusterId === clusterId && owner.claimId !== claimId;
  }

  #claimAbsent(owner: Owner): Promise<void> {
    return claimOwner(this.#store, owner, (ms) => sleep(this.#clock, ms));
  }

  async #hasObjects(): Promise<boolean> {
    for await (const page of this.#store.scan(archiveFolder)) if (page.some(({ key }) => rangeOfKey(key))) return true;
    return false;
  }
}
