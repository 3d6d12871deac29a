/** Runs each mutant of the archive. Its test must fail. In `npm run test:long`, so must a random run, for some. */
import { archive } from "./mutants/archive.ts";
import { testEach } from "./mutants/each.ts";

testEach(archive);
