import { createNode } from "tailrace";
import { address, createApp, dataFolder, stopSignal } from "./app.js";

const stopped = stopSignal();
let server;
{
  await using node = await createNode({ dataFolder });
  // By default Bun ends a request after 10 idle seconds, but a long poll may wait for 30.
  server = Bun.serve({ ...address, idleTimeout: 0, fetch: createApp(node).fetch });
  console.log(`Serving at ${server.url.origin}`);
  if (await Promise.race([node.failed, stopped.then(() => false)])) process.exitCode = 1;
}
// Leaving the block closed the node and ended its tails, which the server would otherwise wait for.
await server.stop();
