/** Runs the mutants that random plans of the whole node find soon. */
import { testEach } from "./mutants/each.ts";
import { frequent, node } from "./mutants/node.ts";

testEach({ ...node, mutants: frequent });
