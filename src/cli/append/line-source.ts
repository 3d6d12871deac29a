/**
 * The inputs of `append`: files, pipes and standard input.
 * @module
 */
import fs from "node:fs";
import { CommandError } from "../common/exit.ts";
import { cannotRead, standardInput } from "../common/input-file.ts";

/** One input. */
export interface LineSource {
  /** The name to show in messages. */
  readonly name: string;
  /** Total size; undefined if it is not known in advance. */
  readonly bytes: number | undefined;
  /** The bytes in order. A chunk is valid until the next one is requested. */
  chunks(): AsyncIterable<Uint8Array>;
}

const chunkBytes = 1 << 20;

/**
 * Returns the inputs with these names. `-`, or no name at all, is standard input.
 * @throws {CommandError} An input is not readable. All inputs are checked up front, so nothing is appended if one name
 *   is wrong.
 */
export function openSources(names: readonly string[]): LineSource[] {
  return (names.length === 0 ? ["-"] : names).map((name) => (name === "-" ? standardSource() : fileSource(name)));
}

function standardSource(): LineSource {
  const name = "standard input";
  const stat = statOf(name, () => fs.fstatSync(standardInput));
  if (!stat.isFile()) return { name, bytes: undefined, chunks: () => process.stdin };
  return { name, bytes: stat.size, chunks: () => chunksOf(name, standardInput) };
}

function fileSource(path: string): LineSource {
  const stat = statOf(path, () => {
    fs.accessSync(path, fs.constants.R_OK);
    return fs.statSync(path);
  });
  if (stat.isDirectory()) throw new CommandError(`cannot read ${path}: it is a folder. Name the files in it.`);
  const bytes = stat.isFile() && stat.size > 0 ? stat.size : undefined;
  return { name: path, bytes, chunks: () => fileChunks(path) };
}

function statOf(name: string, stat: () => fs.Stats): fs.Stats {
  try {
    return stat();
  } catch (error) {
    throw cannotRead(name, error);
  }
}

async function* fileChunks(path: string): AsyncGenerator<Uint8Array, void> {
  const fd = await new Promise<number>((resolve, reject) => {
    fs.open(path, "r", (error, fd) => (error ? reject(cannotRead(path, error)) : resolve(fd)));
  });
  try {
    yield* chunksOf(path, fd);
  } finally {
    fs.closeSync(fd);
  }
}

/** Uses two buffers: the next chunk is read into one while the caller processes the other. */
async function* chunksOf(name: string, fd: number): AsyncGenerator<Uint8Array, void> {
  let buffer = Buffer.allocUnsafeSlow(chunkBytes);
  let other = Buffer.allocUnsafeSlow(chunkBytes);
  let reading = readInto(name, fd, buffer);
  while (true) {
    const bytesRead = await reading;
    if (bytesRead === 0) return;
    const chunk = buffer.subarray(0, bytesRead);
    [buffer, other] = [other, buffer];
    reading = readInto(name, fd, buffer);
    reading.catch(() => {}); // Avoids an unhandled rejection. The next `await` throws the error.
    yield chunk;
  }
}

function readInto(name: string, fd: number, buffer: Buffer): Promise<number> {
  return new Promise((resolve, reject) => {
    fs.read(fd, buffer, 0, buffer.length, null, (error, bytesRead) => {
      if (error) reject(cannotRead(name, error));
      else resolve(bytesRead);
    });
  });
}
