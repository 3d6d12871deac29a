/** Runs each mutant of dormant groups. The mutant's test must fail. */
import { dormancy } from "./mutants/dormancy.ts";
import { testEach } from "./mutants/each.ts";

testEach(dormancy);
