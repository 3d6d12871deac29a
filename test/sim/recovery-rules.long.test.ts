/** Runs each mutant of the recovery. Its test must fail. */
import { testEach } from "./mutants/each.ts";
import { recovery } from "./mutants/recovery.ts";

testEach(recovery);
