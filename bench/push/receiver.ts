/**
 * Starts `receiver-process.ts`, and asks it what has arrived.
 * @module
 */
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

/** The limits of `Receiver.limitedUrl`. */
export const limited = { slots: 10, workMs: 100 };

export interface Counts {
  requests: number;
  records: number;
  rejections: number;
  /** When the last request arrived, on the receiver's clock. */
  lastMs: number;
}

export interface Receiver {
  readonly url: string;
  /** Each request to this URL resolves one call of `announced`. */
  readonly announcingUrl: string;
  /** Answers 429 while all its slots are busy. */
  readonly limitedUrl: string;
  announced(): Promise<void>;
  counts(): Promise<Counts>;
  close(): void;
}

export async function startReceiver(): Promise<Receiver> {
  const program = fileURLToPath(new URL("./receiver-process.ts", import.meta.url));
  const child = spawn(process.execPath, [program], { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const nextLine = async () => {
    const line = await lines.next();
    if (line.done) throw new Error("The receiver has exited");
    return line.value;
  };
  const url = `http://127.0.0.1:${await nextLine()}/`;
  return {
    url,
    announcingUrl: `${url}announce`,
    limitedUrl: `${url}limited`,
    announced: async () => void (await nextLine()),
    counts: async () => JSON.parse(await (await fetch(url)).text()),
    close: () => child.kill(),
  };
}
