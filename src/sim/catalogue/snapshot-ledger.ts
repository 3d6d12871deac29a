/**
 * The promises that the cluster has made about the snapshots of one stream, and the checks of them.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import { systemHash } from "../../host/hash.ts";
import type { SnapshotPointer, StoredSnapshot } from "../../model/snapshot.ts";
import { must } from "../must.ts";
import type { ArchiveLedger } from "./archive-ledger.ts";

export class SnapshotLedger {
  readonly records: ArchiveLedger;
  /** Retention or a trim may end the stream's snapshot. */
  readonly mayEnd: boolean;
  /** Of all snapshots that any node has reported, the last one in the log. */
  newest: SnapshotPointer | undefined;
  /** By content type, which is unique. */
  readonly #sent = new Map<string, StoredSnapshot>();

  constructor(records: ArchiveLedger, { mayEnd }: { mayEnd: boolean }) {
    this.records = records;
    this.mayEnd = mayEnd;
  }

  /** A snapshot that differs from all others. */
  create({ offset, bytes }: { offset: number; bytes: number }): StoredSnapshot {
    const contentType = `state/${this.#sent.size}`;
    const value = new TextEncoder().encode(contentType.padEnd(bytes, "."));
    const snapshot = { offset, contentType, value, hash: new Uint8Array(32) };
    systemHash.sha256Into([value], snapshot.hash, 0);
    this.#sent.set(contentType, snapshot);
    return snapshot;
  }

  /** A reported snapshot must be one that a client has sent, and its offset must fit its place in the log. */
  reported(pointer: SnapshotPointer, value?: Uint8Array): void {
    const sent = this.#sent.get(pointer.contentType);
    const isIntact =
      sent?.offset === pointer.offset &&
      sameBytes(pointer.hash, sent.hash) &&
      sameBytes(value ?? sent.value, sent.value);
    must(isIntact, `${this.#nameOf(pointer)} differs from the one that was sent`);
    const { newest = pointer } = this;
    const [earlier, later] = pointer.index < newest.index ? [pointer, newest] : [newest, pointer];
    must(earlier.index < later.index || earlier.contentType === later.contentType, `${this.#nameOf(earlier)} is lost`);
    must(earlier.offset <= later.offset, `${this.#nameOf(earlier)} was replaced by one for offset ${later.offset}`);
    this.newest = later;
  }

  /** Checks a linearizable answer. @param known The newest snapshot when the request was sent. */
  checkCurrent(
    found: SnapshotPointer | undefined,
    { known, logStart }: { known: SnapshotPointer | undefined; logStart: number },
  ): void {
    if (known === undefined) return;
    const isKept = found ? found.index >= known.index : this.mayEnd && logStart >= known.offset;
    must(isKept, `${this.#nameOf(known)} is lost`);
  }

  #nameOf({ offset, index }: SnapshotPointer): string {
    return `the snapshot of stream ${this.records.id} for offset ${offset} (batch ${index})`;
  }
}
