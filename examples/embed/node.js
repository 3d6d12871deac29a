import { serve } from "@hono/node-server";
import { createNode } from "tailrace";
import { address, createApp, dataFolder, stopSignal } from "./app.js";

const stopped = stopSignal();
let server;
{
  await using node = await createNode({ dataFolder });
  server = serve({ ...address, fetch: createApp(node).fetch }, (bound) => {
    console.log(`Serving at http://${bound.address}:${bound.port}`);
  });
  if (await Promise.race([node.failed, stopped.then(() => false)])) process.exitCode = 1;
}
// Leaving the block closed the node and ended its tails, which the server would otherwise wait for.
server.close();
