import type { Simulation } from "../runner/simulation.ts";
import { faults } from "./faults.ts";
import { runGossip } from "./run.ts";
import { type GossipScript, readScript, scriptText, shorterScripts } from "./script.ts";

/** Membership: how nodes find each other and detect failures. */
export const gossipSimulation: Simulation<GossipScript, never> = {
  name: "gossip",
  profiles: [],
  hasNodes: true,
  run: async (seed, options) => runGossip(seed, options),
  shorter: shorterScripts,
  scriptText,
  readScript,
  expectedEvents: [
    ...Object.keys(faults).map((name) => `fault: ${name}`),
    ...["join", "update", "leave", "fail"].map((kind) => `event ${kind}`),
    "living member declared dead",
    "twin displaced",
    "conflict reported, name held by self",
    "conflict reported, name held by other",
  ],
};
