/**
 * Opens the archive as a node does, and tries each kind of request that a node makes.
 * @module
 */
import * as fs from "node:fs/promises";
import * as path from "node:path";
import { ArchiveError } from "../../archive/archive-error.ts";
import { archiveFolder } from "../../archive/objects.ts";
import { pendingClaim, readOwner } from "../../archive/owner.ts";
import type { OpenStore, Store } from "../../archive/store.ts";
import { settlesWithin } from "../../base/sleep.ts";
import { holdProcess, systemClock } from "../../host/clock.ts";
import { codeOf } from "../../host/system-errors.ts";
import { openArchiveStore } from "../../node/archive.ts";
import { systemNodeHost } from "../../node/host.ts";
import type { NodeOptions } from "../../node.ts";
import { type Finding, problemOf } from "./finding.ts";

const check = "archive";
const requestsMaxMs = 15_000;

export async function checkArchive({ archive, dataFolder, cluster }: NodeOptions): Promise<Finding[]> {
  if (archive === undefined) return [];
  let store: OpenStore;
  try {
    store = await openArchiveStore(archive, dataFolder, systemNodeHost);
  } catch (error) {
    return [problemOf(check, error)];
  }
  const release = holdProcess();
  try {
    const finding = examine(store, cluster === undefined);
    if (await settlesWithin(systemClock, finding, requestsMaxMs)) return [await finding];
    const message = `${store.name} has not answered within ${requestsMaxMs / 1000} s`;
    return [{ check, status: "problem", message, hint: "Check the endpoint and the network, or the folder's mount" }];
  } catch (error) {
    if (!(error instanceof ArchiveError)) throw error;
    return [{ check, status: "problem", message: error.message }];
  } finally {
    store.close();
    release();
  }
}

/** @throws {ArchiveError} */
async function examine(store: Store, isStandalone: boolean): Promise<Finding> {
  const { name } = store;
  const isFolder = !name.startsWith("s3://");
  if (isFolder && (await isMissing(name))) {
    const message = `The archive's folder ${name} doesn't exist`;
    return isStandalone
      ? { check, status: "warning", message, hint: "A node that has never archived creates it. Otherwise, mount it" }
      : { check, status: "problem", message, hint: "Create it, on a volume that all nodes mount" };
  }
  const owner = await readOwner(store);
  // The sweep removes a draft, should this command be interrupted.
  const folder = `${archiveFolder}doctor/`;
  const key = `${folder}draft-${crypto.randomUUID()}`;
  const bytes = new TextEncoder().encode(key);
  const parent = path.join(name, archiveFolder);
  const createsParent = isFolder && (await isMissing(parent));
  await store.put(key, bytes);
  try {
    const [read, size, listed] = [await store.get(key), await store.sizeOf(key), await store.list(folder)];
    const isVisible = read?.length === bytes.length && size === bytes.length && listed.some((one) => one.key === key);
    if (!isVisible) {
      const message = `${name} doesn't return an object that it has just stored`;
      return { check, status: "warning", message, hint: "Use a store that is consistent within a region" };
    }
    const nowMs = Math.max(...listed.map(({ modifiedMs }) => modifiedMs));
    const claim = owner === undefined ? await pendingClaim(store, nowMs) : undefined;
    if (claim !== undefined) {
      const message = `A cluster is claiming ${name}, so no other can begin to use it`;
      return { check, status: "warning", message, hint: `If that cluster is gone, remove ${claim}` };
    }
  } finally {
    await store.remove(key);
    // This fails harmlessly if a node has begun to use the folder.
    if (createsParent) await fs.rmdir(parent).catch(() => {});
  }
  const ownership = owner?.clusterId === undefined ? "No cluster owns it" : `Cluster ${owner.clusterId} owns it`;
  return { check, status: "ok", message: `The node can write, read, list and delete in ${name}. ${ownership}` };
}

function isMissing(folder: string): Promise<boolean> {
  return fs.stat(folder).then(
    () => false,
    (error: unknown) => codeOf(error) === "ENOENT",
  );
}
