/**
 * Runs one disk operation, and prints the outcome as a line of JSON. For tests that need a separate process, because
 * resource limits and locks belong to a process.
 */
import { nodeDisk } from "../node-disk.ts";

const [command = "", path = "", bytes = "0"] = process.argv.slice(2);
const disk = nodeDisk();

async function openFile() {
  const file = await disk.open(path, { create: true });
  if (file === undefined) throw new Error(`${path} was not made`);
  return file;
}

async function run(): Promise<string> {
  switch (command) {
    case "lock":
      return (await disk.lock(path)) === undefined ? "held" : "taken";
    case "write":
      await (await openFile()).write([new Uint8Array(Number(bytes))], 0);
      return "written";
    case "sync": {
      const file = await openFile();
      await file.write([new Uint8Array(Number(bytes))], 0);
      await file.sync();
      return "synced";
    }
    default:
      throw new Error(`no such command: ${command}`);
  }
}

const outcome = await run().catch((error) => `${error.name} ${error.code}`);
console.log(JSON.stringify(outcome));
// Holds the lock until the parent writes to standard input.
if (outcome === "taken") process.stdin.on("data", () => process.exit(0));
