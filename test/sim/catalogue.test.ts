/** Runs of the catalogue simulator, and the mutants that they must detect. */
import { describe } from "node:test";
import { pageEvents } from "../../src/sim/catalogue/pages.ts";
import { catalogueSimulation } from "../../src/sim/catalogue/simulation.ts";
import { catalogue } from "./mutants/catalogue.ts";
import { testEach } from "./mutants/each.ts";
import { randomRuns } from "./support/random-runs.ts";

describe("a deleted stream never accepts an append again, whichever nodes crash", () => {
  randomRuns(catalogueSimulation, {
    from: 1,
    seeds: 25,
    mustCover: catalogueSimulation.expectedEvents,
    longFactor: 20,
  });
});

describe("catalogues are equal at equal ends, whatever happens between two pages", () => {
  const mustCover = Object.values(pageEvents);
  randomRuns(catalogueSimulation, { from: 1, seeds: 24, profile: "pages", mustCover, longFactor: 20 });
});

testEach(catalogue);
