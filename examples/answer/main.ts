/** `npm run example:answer`: three nodes, and a web server with the function and the page. */
import { fileURLToPath } from "node:url";
import { connect } from "tailrace/client";
import { startNodes } from "../support/nodes.ts";
import { startAnswer } from "./write.ts";

const nodes = await startNodes(3);
const tailrace = connect(nodes.urls);
const { outputs } = await Bun.build({ entrypoints: [fileURLToPath(new URL("page.ts", import.meta.url))] });
const script = await outputs[0].text();
const html = '<!doctype html><link rel="icon" href="data:,"><body><script type="module" src="/page.js"></script>';

const server = Bun.serve({
  hostname: "127.0.0.1",
  port: 0,
  routes: {
    "/": new Response(html, { headers: { "content-type": "text/html" } }),
    "/page.js": new Response(script, { headers: { "content-type": "text/javascript" } }),
    "/nodes": Response.json(nodes.urls),
    "/answers": { POST: () => startAnswer(tailrace, (work) => work.catch(console.error)) },
  },
});
console.log(`Open ${server.url} for an answer. Its words come from a stub, not from a model.
While it is written, reload the page, open its URL in a second tab, or kill a node. The node restarts after a second.`);
for (const [at, url] of nodes.urls.entries()) console.log(`  n${at + 1} at ${url}: kill -9 ${nodes.pids[at]}`);
