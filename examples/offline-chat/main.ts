/** `npm run example:offline-chat`: a node, and a web server with the page. */
import { fileURLToPath } from "node:url";
import { startNodes } from "../support/nodes.ts";

const nodes = await startNodes(1);
const pathOf = (name: string) => fileURLToPath(new URL(name, import.meta.url));
const { outputs } = await Bun.build({ entrypoints: [pathOf("page.ts")] });

const server = Bun.serve({
  hostname: "127.0.0.1",
  port: 0,
  routes: {
    "/": () => new Response(Bun.file(pathOf("index.html"))),
    "/page.js": new Response(await outputs[0].text(), { headers: { "content-type": "text/javascript" } }),
    "/service-worker.js": () => new Response(Bun.file(pathOf("service-worker.js"))),
    "/nodes": Response.json(nodes.urls),
  },
});
const [pid] = nodes.pids;
console.log(`Open ${server.url}#ana in two tabs, and ${server.url}#ben in a third.
Go offline in the browser's developer tools, or stop the node. Write, reload, close a tab, then go online again.
  stop the node: kill -STOP ${pid}
  let it continue: kill -CONT ${pid}`);
