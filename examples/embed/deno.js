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
// The node has ended its tails. Otherwise the server would wait for them.
await server.shutdown();
