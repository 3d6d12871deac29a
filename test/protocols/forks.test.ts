/** Forks on a standalone node. */
import { after, before } from "node:test";
import { forkCases, JsonRpcs } from "../support/fork-cases.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

let node: RealNode;
before(async () => {
  node = await startRealNode();
});
after(() => node.close());

forkCases(new JsonRpcs(() => node.url));
