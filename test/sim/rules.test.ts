/** Runs each mutant of the log. The mutant's test must fail. In `npm run test:long`, a random run must fail, too. */
import { testEach } from "./mutants/each.ts";
import { log } from "./mutants/log.ts";

testEach(log);
