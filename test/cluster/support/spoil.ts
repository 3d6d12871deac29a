/**
 * Corrupts files, as a disk might.
 * @module
 */
import * as fs from "node:fs";

/** Flips one bit of a byte. */
export function flipByte(file: string, at: number): void {
  const handle = fs.openSync(file, "r+");
  const byte = new Uint8Array(1);
  fs.readSync(handle, byte, 0, 1, at);
  fs.writeSync(
    handle,
    byte.map((value) => value ^ 1),
    0,
    1,
    at,
  );
  fs.closeSync(handle);
}
