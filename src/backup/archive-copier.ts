/**
 * Fetches the archived objects that a backup's store lacks, through the nodes. At the archive's own location the store
 * lacks none. Elsewhere the result is a copy of the archive, which a restored cluster can use and adopt.
 * @module
 */
import { forgetDamage, type Inventory } from "../archive/inventory.ts";
import { archiveFolder, objectKeyOf } from "../archive/objects.ts";
import { pieceOf, piecesFolder } from "../archive/pieces.ts";
import { sameBytes } from "../base/bytes.ts";
import { type ArchiveObject, type ArchivePage, objectsOf } from "../model/archive-list.ts";
import { decodePage } from "../wire/archive-list.ts";
import { forEachPiece, ListedPieces, readArchivedPiece, readPage } from "./archived-part.ts";
import type { CopyContext } from "./copy-context.ts";
import { changed, type LogRange } from "./log-source.ts";

export class ArchiveCopier {
  readonly #context: CopyContext;
  readonly #inventory: Inventory;
  #listed: Promise<ListedPieces> | undefined;

  constructor(context: CopyContext, inventory: Inventory) {
    this.#context = context;
    this.#inventory = inventory;
  }

  async copy(range: LogRange): Promise<void> {
    if (range.archived === undefined) return;
    this.#listed ??= ListedPieces.in(this.#context.store);
    const listed = await this.#listed;
    const objects = objectsOf(range.archived, 0, (page) => this.#copyPage(range, page));
    await forEachPiece(objects, async (piece) => {
      const key = objectKeyOf(range.id, piece);
      if (listed.has(range.id, piece) && !this.#isDamaged(key)) return;
      const bytes = await this.#fetch(range, piece);
      await this.#write(key, bytes, piece.end.offset - piece.start.offset);
      listed.add(key, bytes.length);
    });
  }

  async #copyPage(range: LogRange, object: ArchiveObject): Promise<ArchivePage> {
    const key = objectKeyOf(range.id, object);
    const stored = await readPage(this.#context.store, range.id, object);
    if (typeof stored !== "string" && !this.#isDamaged(key)) return stored;
    const bytes = await this.#context.source.page(range, object);
    await this.#write(key, bytes, 0);
    return decodePage(bytes);
  }

  async #fetch(range: LogRange, piece: ArchiveObject): Promise<Uint8Array> {
    const { store, source } = this.#context;
    // An earlier backup may have copied it before it was archived.
    const earlierKey = piecesFolder + objectKeyOf(range.id, piece).slice(archiveFolder.length);
    const copied = pieceOf(earlierKey);
    const earlier =
      copied && this.#inventory.usable.has(copied) && (await readArchivedPiece(store, range.id, piece, earlierKey));
    if (earlier instanceof Uint8Array) return earlier;
    const { start, end } = piece;
    const read = await source.piece(range, { startIndex: start.index, endIndex: end.index }, start);
    if (!sameBytes(read.end.digest, end.digest)) throw changed(range, "an archived piece differs from its list");
    return read.bytes;
  }

  async #write(key: string, bytes: Uint8Array, records: number): Promise<void> {
    const { store, tally, replaced } = this.#context;
    await store.put(key, bytes);
    tally.add(bytes.length, records);
    if (!this.#isDamaged(key)) return;
    replaced.add(key);
    await forgetDamage(store, key);
  }

  #isDamaged(key: string): boolean {
    return this.#inventory.noted.has(key) && !this.#context.replaced.has(key);
  }
}
