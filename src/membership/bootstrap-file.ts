/**
 * The file `bootstrap` in the data folder. It holds the node's decisions on bootstrap proposals, its epochs, and the
 * state that detects a copied data folder (`disk-claims.ts`). The first line has the format version and the hexadecimal
 * CRC-32 of the rest, which is JSON.
 * - The file is replaced atomically: written under another name, synced, and renamed.
 * - Updates are written one at a time, in order.
 * @module
 */

import { present } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import type { Disk, DiskReads } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { type Epochs, noEpochs } from "../model/epochs.ts";
import type { BootstrapState, Proposal } from "./bootstrap.ts";

/** Records that this folder is a copy: when a process started on it, another node with the same disk id was active. */
export interface CopyRecord {
  /** The disk id, hexadecimal. The record no longer applies once the folder has a different disk id. */
  readonly diskId: string;
  /** Peer address of the other node, `HOST:PORT`. */
  readonly original: string;
  /**
   * Set if the folder is an old copy of the only voter's. `original` then names the node that knew of later voters, or is
   * empty if a node had later batches with the same voter.
   */
  readonly isOutdated?: true;
}

/** They don't count in another cluster, such as the one that `repair --alone` starts. */
interface StoredEpochs extends Epochs {
  readonly clusterId: string;
}

interface Contents {
  readonly agreement: BootstrapState;
  /** Each claim is the random instance id of another process that started with this folder's disk id. Oldest first. */
  readonly claims: readonly string[];
  readonly copy: CopyRecord | undefined;
  readonly epochs?: StoredEpochs | undefined;
}

const empty: Contents = { agreement: { accepted: undefined, refused: [] }, claims: [], copy: undefined };
const magic = "tailrace-bootstrap 1";
/**
 * Maximum number of stored claims. A process checks for its claim within seconds, so the file only has to hold the
 * claims of processes that start at about the same time.
 */
const claimsMax = 64;

export class BootstrapFile {
  readonly #folder: string;
  readonly #disk: Disk;
  readonly #hash: Hash;
  #contents: Contents;
  /** Resolves when all reads and updates so far have ended; never rejects. */
  #idle: Promise<unknown> = Promise.resolve();

  private constructor(folder: string, disk: Disk, hash: Hash, contents: Contents) {
    this.#folder = folder;
    this.#disk = disk;
    this.#hash = hash;
    this.#contents = contents;
  }

  /** Reads the file. A missing file counts as empty. @throws {DataFolderError} The file is corrupt. */
  static async open(folder: string, disk: Disk, hash: Hash): Promise<BootstrapFile> {
    const contents = await read(folder, disk, hash);
    // The contents were synced before the rename, but the rename may not be durable yet. Sync the folder before peers
    // come to rely on the contents.
    if (contents) await disk.syncFolder(folder);
    return new BootstrapFile(folder, disk, hash, contents ?? empty);
  }

  get agreement(): BootstrapState {
    return this.#contents.agreement;
  }

  /** Undefined unless this folder was found to be a copy. */
  get copy(): CopyRecord | undefined {
    return this.#contents.copy;
  }

  epochsIn(clusterId: string): Epochs {
    const { epochs } = this.#contents;
    return epochs?.clusterId === clusterId ? epochs : noEpochs;
  }

  /** Resolves when the folder's epochs are durable, and at least these. @throws {NoSpaceError | DiskError} */
  async raiseEpochs(clusterId: string, { held, required }: Epochs): Promise<void> {
    await this.#update((contents) => {
      const own = this.epochsIn(clusterId);
      const epochs = { clusterId, held: Math.max(own.held, held), required: Math.max(own.required, required) };
      return { ...contents, epochs };
    });
  }

  /**
   * Resolves when the state is durable.
   * @throws {NoSpaceError | DiskError} The state may not be durable.
   */
  async saveAgreement(agreement: BootstrapState): Promise<void> {
    await this.#update((contents) => ({ ...contents, agreement }));
  }

  /** Durably records that another process was started with this disk id. @throws {NoSpaceError | DiskError} */
  async addClaim(instance: string): Promise<void> {
    await this.#update((contents) => ({ ...contents, claims: [...contents.claims, instance].slice(-claimsMax) }));
  }

  /**
   * Whether a claim is in the file now, whichever process wrote it.
   * @throws {DataFolderError | DiskError} The file can't be read.
   */
  hasClaim(instance: string): Promise<boolean> {
    return this.#serialized(async () => {
      // A network file system may keep reporting from its cache that the file doesn't exist, until this process changes
      // the folder. So create and remove a temporary file first.
      await (await this.#disk.open(`${this.#folder}/${fileName}.new`, { create: true }))?.close();
      await this.#disk.remove(`${this.#folder}/${fileName}.new`);
      return (await read(this.#folder, this.#disk, this.#hash))?.claims.includes(instance) === true;
    });
  }

  /** Durably records that the folder is a copy. Undefined clears the record. @throws {NoSpaceError | DiskError} */
  async saveCopy(copy: CopyRecord | undefined): Promise<void> {
    await this.#update((contents) => ({ ...contents, copy }));
  }

  async #update(change: (contents: Contents) => Contents): Promise<void> {
    await this.#serialized(async () => {
      // Keep the claims that are on disk. If two processes share this folder by mistake, the other process's claims are
      // the evidence.
      const stored = await read(this.#folder, this.#disk, this.#hash).catch(() => undefined);
      const claims = stored?.claims ?? this.#contents.claims;
      const contents = change({ ...this.#contents, claims });
      this.#contents = contents;
      await this.#replace(contents);
    });
  }

  #serialized<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#idle.then(work);
    this.#idle = done.catch(() => {});
    return done;
  }

  async #replace(contents: Contents): Promise<void> {
    const [disk, path] = [this.#disk, `${this.#folder}/${fileName}`];
    const bytes = encode(contents, this.#hash);
    const draft = present(await disk.open(`${path}.new`, { create: true }), "the bootstrap file could not be created");
    try {
      await draft.write([bytes], 0);
      // A temporary file left over from a crash may be longer than the new contents.
      await draft.truncate(bytes.length);
      await draft.sync();
    } finally {
      await draft.close();
    }
    await disk.rename(`${path}.new`, path);
    await disk.syncFolder(this.#folder);
  }
}

const fileName = "bootstrap";

/** Returns undefined unless the folder was found to be a copy. @throws {DataFolderError} The file is corrupt. */
export async function readCopyRecord(folder: string, disk: DiskReads, hash: Hash): Promise<CopyRecord | undefined> {
  return (await read(folder, disk, hash))?.copy;
}

/** Returns undefined if the file doesn't exist. */
async function read(folder: string, disk: DiskReads, hash: Hash): Promise<Contents | undefined> {
  const file = await disk.open(`${folder}/${fileName}`, { create: false });
  if (!file) return undefined;
  try {
    const bytes = new Uint8Array(await file.size());
    await file.read(bytes, 0);
    return decode(bytes, `${folder}/${fileName}`, hash);
  } finally {
    await file.close();
  }
}

function encode({ agreement, claims, copy, epochs }: Contents, hash: Hash): Uint8Array {
  const fields = {
    accepted: agreement.accepted ?? null,
    refused: agreement.refused,
    // Empty fields are omitted, as in the files of older versions.
    claims: claims.length > 0 ? claims : undefined,
    copy,
    epochs,
  };
  const text = new TextEncoder().encode(JSON.stringify(fields));
  const line = new TextEncoder().encode(`${magic} ${crcOf(text, hash)}\n`);
  return joinBytes([line, text]);
}

function decode(bytes: Uint8Array, path: string, hash: Hash): Contents {
  const lineEnd = bytes.indexOf(0x0a);
  const line = new TextDecoder().decode(bytes.subarray(0, Math.max(lineEnd, 0)));
  const rest = bytes.subarray(lineEnd + 1);
  const contents = line === `${magic} ${crcOf(rest, hash)}` ? parse(new TextDecoder().decode(rest)) : undefined;
  if (contents) return contents;
  if (/^tailrace-bootstrap (?!1 )\d+ /.test(line)) {
    throw new DataFolderError(`${path} was written by a newer version of tailrace`, "Start the node with that version");
  }
  throw new DataFolderError(
    `${path} is corrupt. It records which cluster this node agreed to bootstrap`,
    "Restore the file from a copy of this folder. If the cluster exists without this node or this node has joined it, move only this file away instead: an empty folder would lose the records that no other node has",
  );
}

function parse(text: string): Contents | undefined {
  const fields: Record<"accepted" | "refused" | "claims" | "copy" | "epochs", unknown> = JSON.parse(text);
  const { accepted, refused, claims = [], copy, epochs } = fields;
  if (!isStrings(refused) || (accepted !== null && !isProposal(accepted))) return undefined;
  if (!isStrings(claims) || (copy !== undefined && !isCopyRecord(copy))) return undefined;
  if (epochs !== undefined && !isStoredEpochs(epochs)) return undefined;
  return { agreement: { accepted: accepted ?? undefined, refused }, claims, copy, epochs };
}

function isProposal(value: unknown): value is Proposal {
  if (typeof value !== "object" || value === null) return false;
  const { clusterId, replicas }: { clusterId?: unknown; replicas?: unknown } = value;
  return typeof clusterId === "string" && isStrings(replicas);
}

function isCopyRecord(value: unknown): value is CopyRecord {
  if (typeof value !== "object" || value === null) return false;
  const { diskId, original }: { diskId?: unknown; original?: unknown } = value;
  return typeof diskId === "string" && typeof original === "string";
}

function isStoredEpochs(value: unknown): value is StoredEpochs {
  if (typeof value !== "object" || value === null) return false;
  const { clusterId, held, required }: { clusterId?: unknown; held?: unknown; required?: unknown } = value;
  return typeof clusterId === "string" && Number.isSafeInteger(held) && Number.isSafeInteger(required);
}

function isStrings(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((one) => typeof one === "string");
}

function crcOf(bytes: Uint8Array, hash: Hash): string {
  return hash.crc32(bytes).toString(16).padStart(8, "0");
}
