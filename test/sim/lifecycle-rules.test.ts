/** Runs each mutant of closing and expiry. Its test must fail. In `npm run test:long`, so must a random run, for some. */
import { testEach } from "./mutants/each.ts";
import { lifecycle } from "./mutants/lifecycle.ts";

testEach(lifecycle);
