import { serve } from "@hono/node-server";
import { createNode } from "tailrace";
import { address, createApp, dataFolder, stopSignal } from "./app.js";

const stopped = stopSignal();
// Node has `await using` from version 24 on. TypeScript compiles it for earlier ones.
const node = await createNode({ dataFolder });
const server = serve({ ...address, fetch: createApp(node).fetch }, (bound) => {
  console.log(`Serving at http://${bound.address}:${bound.port}`);
});
if (await Promise.race([node.failed, stopped.then(() => false)])) process.exitCode = 1;
// Close the node first. That ends its tails, which the server would otherwise wait for.
await node.close();
server.close();
