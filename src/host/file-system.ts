import * as fs from "node:fs";

/** A file system that is usable for a data folder, but has a drawback. */
export interface CostlyFileSystem {
  readonly name: string;
  /** The drawback, as a lower-case clause. */
  readonly cost: string;
}

const network = "each sync goes over the network, and locking the data folder may be unreliable";
const copyOnWrite = "it is copy-on-write, which makes syncs of the journal slower";

/** Keyed by the file system's magic number on Linux (statfs(2)). */
const costly = new Map<number, CostlyFileSystem>([
  [0x6969, { name: "NFS", cost: network }],
  [0xff534d42, { name: "CIFS", cost: network }],
  [0xfe534d42, { name: "SMB", cost: network }],
  [0x517b, { name: "SMB", cost: network }],
  [0x00c36400, { name: "Ceph", cost: network }],
  [0x01021997, { name: "9P", cost: "each sync is passed to the host or a remote server" }],
  [0x65735546, { name: "FUSE", cost: "a program in user space implements syncs, and may not make them durable" }],
  [0x9123683e, { name: "Btrfs", cost: copyOnWrite }],
  [0x2fc12fc1, { name: "ZFS", cost: copyOnWrite }],
  [0xca451a4e, { name: "bcachefs", cost: copyOnWrite }],
]);

/** The file system of a path, if it has a drawback. Linux only. */
export function costlyFileSystem(path: string): CostlyFileSystem | undefined {
  if (process.platform !== "linux") return undefined;
  // Some runtimes return the type as a signed number.
  return costly.get(fs.statfsSync(path).type >>> 0);
}
