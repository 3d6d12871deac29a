/**
 * The command line, with a node that stops itself (SIGSTOP) in the middle of a round of its reconciler. It does so once
 * the file `DATA.starve` exists. A signal from outside would almost always arrive between two rounds.
 * @module
 */
import * as fs from "node:fs";
import { MetaLeader } from "../../../src/placement/meta-leader.ts";

const trigger = `${process.argv[process.argv.indexOf("--data") + 1]}.starve`;
const { round } = MetaLeader.prototype;

MetaLeader.prototype.round = function (members) {
  if (fs.existsSync(trigger)) {
    fs.rmSync(trigger);
    process.kill(process.pid, "SIGSTOP");
  }
  round.call(this, members);
};

await import("../../../src/cli/main.ts");
