/**
 * Runs each mutant of replication. The mutant's Raft script must fail or, if it has none, a simulated run must fail. In
 * `npm run test:long`, both must fail.
 */
import { cluster } from "./mutants/cluster.ts";
import { testEach } from "./mutants/each.ts";

testEach(cluster);
