import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";

/** Writes a push key into the folder. Returns the arguments of `serve` that let a node push to this machine. */
export function pushArgs(folder: string): string[] {
  const keyFile = path.join(folder, "push.key");
  fs.writeFileSync(keyFile, randomBytes(32).toString("base64"), { mode: 0o600 });
  return ["--push-key", keyFile, "--push-allow", "127.0.0.1"];
}
