/**
 * The IndexedDB database of one offline outbox, which all tabs share. Each method is one transaction.
 * - The oldest pending records form the batch. Its content and number are durable before it is sent, and never change.
 * - The number is a producer epoch, and the sequence is always 0. So a batch doesn't depend on what the stream remembers
 *   of earlier ones, and storing it fences off the copies of earlier ones that a frozen tab may still send.
 * @module
 */
import type { HeadersByName, RecordFields } from "./new-record.ts";

/** Why a record will not be sent again. The members are those of the `RequestError`. */
export interface Rejection {
  readonly message: string;
  readonly reason: string | undefined;
  readonly todo: string;
  /** If false, an earlier try may have stored the record: read the stream before you append it again. */
  readonly nothingWritten: boolean;
}

export interface Entry {
  readonly id: number;
  /** A serialized `tailrace.v1.Records` with one record. */
  readonly payload: Uint8Array;
  readonly fields: RecordFields & { readonly headers?: HeadersByName | undefined };
  readonly rejection?: Rejection;
}

/** A try to send the batch. */
export interface Attempt {
  readonly producer: { readonly id: Uint8Array; readonly epoch: number };
  readonly entries: readonly Entry[];
  /** When the batch was first sent, unless this is the first try. */
  readonly sentAtMs: number | undefined;
}

export type Outcome =
  | { readonly kind: "stored" }
  /** The node has rejected the batch for its size, or for one of its records. */
  | { readonly kind: "invalid"; readonly rejection: Rejection }
  | { readonly kind: "rejected"; readonly rejection: Rejection };

interface State {
  id: Uint8Array;
  epoch: number;
  /** Size of all entries, by `sizeOf`. */
  bytes: number;
  /** The number of records in the batch, once that is fixed. */
  count?: number | undefined;
  sentAtMs?: number | undefined;
  isResent?: boolean;
}

type Stores = Record<"pending" | "rejected", IDBObjectStore>;

/** A batch is small, so that it gets through a poor connection. A larger record is sent alone. */
const batchMaxRecords = 100;
const batchMaxBytes = 64 << 10;
/** Counted for each record, so that the byte limits also limit the number of records. */
const entryOverheadBytes = 256;
/** An append must leave this much of the quota free. Sending writes too, so an outbox at the quota couldn't drain. */
const headroomBytes = 48 << 10;

export class OfflineStore {
  readonly #name: string;
  #database: Promise<IDBDatabase> | undefined;

  constructor(name: string) {
    this.#name = name;
  }

  /** @returns the entry's id, or undefined if all entries together would exceed `maxBytes`. */
  add(entry: Omit<Entry, "id">, maxBytes: number): Promise<number | undefined> {
    return this.#transact(async ({ pending }, state) => {
      if (state.bytes + sizeOf(entry) > maxBytes) return undefined;
      state.bytes += sizeOf(entry);
      // The browser counts this against the quota although it is deleted. It is random, so that it isn't compressed.
      pending.put({ id: 0, headroom: crypto.getRandomValues(new Uint8Array(headroomBytes)) });
      pending.delete(0);
      return (await resultOf(pending.add(entry))) as number;
    });
  }

  /** All entries, oldest first. */
  list(): Promise<Entry[]> {
    return this.#transact(async ({ pending, rejected }) => [
      ...(await resultOf<Entry[]>(rejected.getAll())),
      ...(await resultOf<Entry[]>(pending.getAll())),
    ]);
  }

  discard(id: number): Promise<void> {
    return this.#transact(async ({ rejected }, state) => {
      const entry = await resultOf<Entry | undefined>(rejected.get(id));
      if (entry === undefined) return;
      state.bytes -= sizeOf(entry);
      rejected.delete(id);
    });
  }

  /** Begins a try, and fixes the batch if it is new. Undefined if nothing is pending. */
  attempt(): Promise<Attempt | undefined> {
    return this.#transact(async ({ pending }, state) => {
      const oldest = await resultOf<Entry[]>(pending.getAll(null, state.count ?? batchMaxRecords));
      if (oldest.length === 0) return undefined;
      const { id, epoch, sentAtMs } = state;
      state.count ??= fitting(oldest);
      state.sentAtMs ??= Date.now();
      state.isResent = sentAtMs !== undefined;
      return { producer: { id, epoch }, entries: oldest.slice(0, state.count), sentAtMs };
    });
  }

  /** Ends the batch, unless another tab has done so. */
  settle({ producer, entries }: Attempt, outcome: Outcome): Promise<void> {
    return this.#transact(async ({ pending, rejected }, state) => {
      if (state.epoch !== producer.epoch || indexedDB.cmp(state.id, producer.id) !== 0) return;
      state.epoch += 1;
      state.count = state.sentAtMs = undefined;
      if (outcome.kind === "invalid" && entries.length > 1) {
        state.count = entries.length >> 1;
        return;
      }
      for (const { id } of entries) pending.delete(id);
      if (outcome.kind === "stored") {
        for (const entry of entries) state.bytes -= sizeOf(entry);
        return;
      }
      const rejection = { ...outcome.rejection };
      if (outcome.kind === "rejected" && state.isResent) rejection.nothingWritten = false;
      for (const entry of entries) rejected.add({ ...entry, rejection });
      // A copy of this database, as in a restored browser profile, has used the id.
      if (rejection.reason === "STALE_EPOCH") state.id = newProducerId();
    });
  }

  /** Closes the connection after the transactions that have begun. The next call opens a new one. */
  close(): void {
    this.#database?.then((database) => database.close()).catch(() => {});
    this.#database = undefined;
  }

  /** Resolves when the transaction is durable. @param change May mutate the state, and await only the stores. */
  async #transact<T>(change: (stores: Stores, state: State) => Promise<T>): Promise<T> {
    try {
      this.#database ??= this.#open();
      const database = await this.#database;
      const transaction = database.transaction(["state", "pending", "rejected"], "readwrite", { durability: "strict" });
      const committed = new Promise((resolve, reject) => {
        transaction.oncomplete = resolve;
        transaction.onabort = () => reject(transaction.error);
      });
      const run = async () => {
        const states = transaction.objectStore("state");
        const before: State = (await resultOf(states.get(0))) ?? { id: newProducerId(), epoch: 0, bytes: 0 };
        const state = { ...before };
        const stores = { pending: transaction.objectStore("pending"), rejected: transaction.objectStore("rejected") };
        const result = await change(stores, state);
        if (JSON.stringify(state) !== JSON.stringify(before)) states.put(state, 0);
        return result;
      };
      return (await Promise.all([run(), committed]))[0];
    } catch (error) {
      // The browser may have closed the connection, as it does when the user clears the site's data.
      this.close();
      throw error;
    }
  }

  async #open(): Promise<IDBDatabase> {
    const request = indexedDB.open(this.#name, 1);
    request.onupgradeneeded = () => {
      request.result.createObjectStore("state");
      request.result.createObjectStore("pending", { keyPath: "id", autoIncrement: true });
      request.result.createObjectStore("rejected", { keyPath: "id" });
    };
    const database = await resultOf(request);
    database.onversionchange = database.onclose = () => this.close();
    return database;
  }
}

/** The number of entries that fit into a batch, at least one. */
function fitting(entries: readonly Entry[]): number {
  let bytes = 0;
  const end = entries.findIndex((entry, at) => {
    bytes += sizeOf(entry);
    return at > 0 && bytes > batchMaxBytes;
  });
  return end < 0 ? entries.length : end;
}

function sizeOf({ payload }: Pick<Entry, "payload">): number {
  return payload.length + entryOverheadBytes;
}

function newProducerId(): Uint8Array {
  return crypto.getRandomValues(new Uint8Array(16));
}

function resultOf<T>(request: IDBRequest<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}
