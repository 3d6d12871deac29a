/** Runs each mutant of snapshots. A test or a random run must fail. */
import { testEach } from "./mutants/each.ts";
import { snapshots } from "./mutants/snapshots.ts";

testEach(snapshots);
