/**
 * fast-check, with the seed of this run. A failure prints the seed.
 * @module
 */
import * as fc from "fast-check";
import { seedOfRun } from "./seeded.ts";

fc.configureGlobal({ seed: seedOfRun });

export default fc;
