/** The package as process 1 of a custom container, on each runtime. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { ServerProcess } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { hasNamespaces } from "./support/image.ts";
import { checkStops } from "./support/process-one.ts";

const timeout = 180_000;
const folder = temporaryFolder();

function startAsInit(program: readonly string[], data: string): ServerProcess {
  const serve = ["serve", "--data", path.join(folder, data), "--listen", "127.0.0.1:0"];
  return new ServerProcess([
    "unshare",
    "--pid",
    "--mount-proc",
    "--kill-child",
    "prlimit",
    "--core=0",
    ...program,
    ...serve,
  ]);
}

describe("as process 1", unless(hasNamespaces, "namespaces need Linux and root"), () => {
  before(() => compileForNode());
  after(removeCompiled);

  for (const { runtime, program } of runtimePrograms) {
    test(`C112: SIGTERM under load stops a node on ${runtime} cleanly, and a second signal stops it at once`, {
      timeout,
      ...unless(runtime !== "deno" || hasDeno, "Deno is not installed"),
    }, async () => {
      await checkStops(() => startAsInit(program, runtime));
    });
  }

  test("C116: with too small a heap, a node on Node.js doesn't exit with 0, and says why", { timeout }, async () => {
    const [node = "", ...args] = runtimePrograms.find(({ runtime }) => runtime === "node")?.program ?? [];
    const small = startAsInit([node, "--max-old-space-size=8", ...args], "small");
    small.mayCrash = true;
    assert.notEqual(await small.ended, 0);
    assert.match(small.output(), /out of memory/);
  });
});
