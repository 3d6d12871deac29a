import type { DiskReads } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import type { FrameOwner } from "../format/frame-reader.ts";

/** Location and owner of a journal. */
export interface RingPlace {
  readonly folder: string;
  readonly owner: FrameOwner;
  readonly disk: DiskReads;
  readonly hash: Hash;
}
