import { withoutParts } from "../shrink.ts";
import type { Simulation } from "../simulation.ts";
import { type Episodes, events, runCatalogue } from "./run.ts";

/** The catalogue of a cluster, and the logs that nodes create and remove for it. */
export const catalogueSimulation: Simulation<Episodes, never> = {
  name: "catalogue",
  profiles: [],
  hasNodes: true,
  run: runCatalogue,
  shorter: withoutParts,
  scriptText: (episodes) => `episodes=${episodes.join(",")}`,
  readScript: (text) => {
    if (!/^episodes=(\d+(,\d+)*)?$/.test(text)) throw new RangeError(`"${text}" is not a script, such as episodes=0,2`);
    return text.match(/\d+/g)?.map(Number) ?? [];
  },
  expectedEvents: Object.values(events),
};
