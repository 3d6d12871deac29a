/**
 * Opens a node's archive. It is loaded only if the node has one.
 * @module
 */

import * as path from "node:path";
import { ArchiveError } from "../archive/archive-error.ts";
import type { OpenStore } from "../archive/store.ts";
import { isBucket } from "../model/archive-location.ts";
import { ServedArchive, type ServedArchiveOptions } from "../server/service/archive/served-archive.ts";
import type { NodeHost } from "./host.ts";
import type { ArchiveOptions, NodeOptions } from "./options.ts";
import type { DisposalStack } from "./shutdown.ts";
import { StartError } from "./start-checks.ts";

interface Dependencies extends Pick<ServedArchiveOptions, "logger" | "status" | "fault" | "time"> {
  readonly host: NodeHost;
  readonly options: NodeOptions;
  readonly disposal: DisposalStack;
}

/** @throws {StartError} */
export async function openArchive(
  archive: ArchiveOptions,
  { options, disposal, ...shared }: Dependencies,
): Promise<ServedArchive> {
  const store = await openArchiveStore(archive, options.dataFolder, shared.host);
  const served = new ServedArchive({ ...archive, ...shared, store, isInCluster: options.cluster !== undefined });
  disposal.defer("archive", () => {
    served.live.stop();
    store.close();
  });
  return served;
}

/** Makes no request, so a node starts while its bucket is down. @throws {StartError} */
export async function openArchiveStore(
  { location }: ArchiveOptions,
  dataFolder: string,
  host: NodeHost,
): Promise<OpenStore> {
  if (!isBucket(location) && `${path.resolve(location)}/`.startsWith(`${path.resolve(dataFolder)}/`)) {
    throw new StartError(
      `Cannot keep the archive at ${location}, which is inside the data folder`,
      "Give a bucket, or a folder on another volume",
    );
  }
  try {
    return await host.openStore(location);
  } catch (error) {
    if (!(error instanceof ArchiveError)) throw error;
    const { why, hint } = error.words;
    throw new StartError(
      hint === undefined ? why : `${why}. ${hint}`,
      "Correct --archive or the AWS_ variables, then start again",
    );
  }
}
