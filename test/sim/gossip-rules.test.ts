/** Runs each mutant of gossip. The mutant's script must fail. In `npm run test:long`, a random run must fail, too. */
import { testEach } from "./mutants/each.ts";
import { gossip } from "./mutants/gossip.ts";

testEach(gossip);
