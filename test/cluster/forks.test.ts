/** Forks on three nodes. Each request goes to the next node. */
import { after, before } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { forkCases, JsonRpcs } from "../support/fork-cases.ts";
import { Nodes } from "./support/nodes.ts";

const root = temporaryFolder();
let nodes: Nodes;
let calls = 0;
before(
  async () => {
    nodes = await Nodes.start(root);
  },
  { timeout: 120_000 },
);
after(() => nodes.kill());

const rpcs = new JsonRpcs(() => nodes.url(calls++ % 3));
forkCases(rpcs);
