import { withoutParts } from "../runner/shrink.ts";
import type { Simulation } from "../runner/simulation.ts";
import { archiveEvents, runArchive } from "./archive.ts";
import { lifecycleEvents, runLifecycle } from "./lifecycle.ts";
import { runPages } from "./pages.ts";
import { events, runCatalogue } from "./run.ts";
import type { Episodes } from "./world.ts";

/** The catalogue of a cluster, and the logs that nodes create and remove for it. */
export const catalogueSimulation: Simulation<Episodes, "pages"> = {
  name: "catalogue",
  profiles: ["pages"],
  hasNodes: true,
  run: (seed, { profile, ...options }) => (profile === "pages" ? runPages : runCatalogue)(seed, options),
  shorter: withoutParts,
  scriptText: (episodes) => `episodes=${episodes.join(",")}`,
  readScript: (text) => {
    if (!/^episodes=(\d+(,\d+)*)?$/.test(text)) throw new RangeError(`"${text}" is not a script, such as episodes=0,2`);
    return text.match(/\d+/g)?.map(Number) ?? [];
  },
  expectedEvents: Object.values(events),
};

/** Streams that close and expire, with wrong clocks among the faults. */
export const lifecycleSimulation: Simulation<Episodes, never> = {
  ...catalogueSimulation,
  name: "lifecycle",
  profiles: [],
  run: runLifecycle,
  expectedEvents: Object.values(lifecycleEvents),
};

/** Streams with a local retention, and a store that fails, delays, forgets and answers late. */
export const archiveSimulation: Simulation<Episodes, never> = {
  ...catalogueSimulation,
  name: "archive",
  profiles: [],
  run: runArchive,
  expectedEvents: Object.values(archiveEvents),
};
