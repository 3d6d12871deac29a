import { createNode } from "tailrace";
import { address, createApp, dataFolder, stopSignal } from "./app.js";

const stopped = stopSignal();
let server;
{
  await using node = await createNode({ dataFolder });
  const onListen = ({ hostname, port }) => console.log(`Serving at http://${hostname}:${port}`);
  server = Deno.serve({ ...address, onListen }, createApp(node).fetch);
  if (await Promise.race([node.failed, stopped.then(() => false)])) process.exitCode = 1;
}
// Leaving the block closed the node and ended its tails, which the server would otherwise wait for.
await server.shutdown();
