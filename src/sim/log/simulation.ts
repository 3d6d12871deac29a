import type { Simulation } from "../runner/simulation.ts";
import { mustHappen, seldom } from "./coverage.ts";
import { type Profile, profileNames } from "./profiles.ts";
import { runLog } from "./run.ts";
import { type RunScript, readScript, scriptText, shorterScripts } from "./run-script.ts";

/** The log of one node, on a disk that fails and loses power. */
export const logSimulation: Simulation<RunScript, Profile> = {
  name: "log",
  profiles: profileNames,
  hasNodes: false,
  run: runLog,
  shorter: shorterScripts,
  scriptText,
  readScript,
  expectedEvents: mustHappen.filter((event) => !seldom.includes(event)),
};
