import { fileURLToPath } from "node:url";

/**
 * The command that runs one of our programs on the same runtime as this test.
 * @param program Path without its extension, relative to the test's file.
 * @param from The test's `import.meta.url`. If the test was compiled to `.js`, so was the program.
 */
export function runtimeCommand(program: string, from: string): [string, ...string[]] {
  const ending = from.endsWith(".ts") ? ".ts" : ".js";
  const path = fileURLToPath(new URL(program + ending, from));
  return "Deno" in globalThis ? [process.execPath, "run", "-A", "--no-check", path] : [process.execPath, path];
}
