/** Sends the next request over one connection. Resolves with the length of the response. */
export type Call = () => Promise<number>;

/** A running server of tailrace or of a peer. */
export interface System {
  readonly name: string;
  readonly process: ServerProcess;
  /** Resolves when the server accepts requests. */
  ready(): Promise<void>;
  /** Each call appends 100 bytes, and resolves when they are durable. */
  smallAppends(): Promise<Call>;
}

/** A system that is also designed for large values. */
export interface BulkSystem extends System {
  /** Each call appends 100 KB, and resolves when they are durable. */
  largeAppends(): Promise<Call>;
  /** Each call reads the next of the first `count` values of largeAppends(), and begins again after the last. */
  largeReads(count: number): Promise<Call>;
}

export interface ServerProcess {
  /** Restarts the server after it has exited. */
  start(): void;
  end(signal: "SIGKILL" | "SIGTERM"): Promise<unknown>;
  readonly pid: number | undefined;
}

export const smallValue = new Uint8Array(100).fill(7);
export const largeBytes = 100_000;
export const largeValue = new Uint8Array(largeBytes).fill(7);
