/**
 * The command line, with a node that stops itself (SIGSTOP) in the middle of a round of its reconciler. It does so once
 * the file `DATA.starve` exists. A signal from outside would almost always arrive between two rounds.
 * @module
 */
import * as fs from "node:fs";
import { GroupViews } from "../../../src/placement/group-views.ts";

const trigger = `${process.argv[process.argv.indexOf("--data") + 1]}.starve`;
const { keep } = GroupViews.prototype;

GroupViews.prototype.keep = function (isHere) {
  if (fs.existsSync(trigger)) {
    fs.rmSync(trigger);
    process.kill(process.pid, "SIGSTOP");
  }
  keep.call(this, isHere);
};

await import("../../../src/cli/main.ts");
