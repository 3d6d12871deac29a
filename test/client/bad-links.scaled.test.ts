/** Silent connections, slow links and wrong addresses. The cases mostly wait, so all of them run at once. */
import assert from "node:assert/strict";
import * as http from "node:http";
import * as http2 from "node:http2";
import { after, test } from "node:test";
import { startTestNode } from "../protocols/support/test-node.ts";
import { TestAuthority } from "../support/certificates.ts";
import { startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { listen } from "../support/faulty-link.ts";
import { variantsOf } from "../support/long.ts";
import { ServerProcess } from "../support/node-process.ts";
import { compileForNode, hasDeno, programsOf, removeCompiled } from "../support/runtimes.ts";

const source = "test/client/support/bad-links.ts";
after(removeCompiled);

test("calls outlast silent and slow links, and report wrong addresses", {
  timeout: 400_000,
}, async () => {
  compileForNode(source);
  const cluster = await startCluster({ nodes: 1 });
  // Its regular pings would hide whether it confirms a slow upload.
  const plain = await startTestNode({ settings: { pingIntervalMs: 600_000 } });
  const secure = await startTestNode({ tls: await (await TestAuthority.create(temporaryFolder())).server() });
  const html = { "content-type": "text/html" };
  const web = http.createServer((_, response) => response.writeHead(200, html).end("<p>"));
  const web2 = http2.createServer((_, response) => response.writeHead(200, html).end("<p>"));
  try {
    const [node] = cluster.nodes;
    assert.ok(node);
    // This node's port stays closed: it is outside the range from which the links get theirs.
    await cluster.add([{ id: "never-started" }]);
    const urls = [plain.url, secure.url, node.peerUrl, await listen(web), await listen(web2), ...cluster.urls.slice(1)];
    const programs = programsOf(source).filter(({ runtime }) => runtime !== "deno" || hasDeno);
    // One at a time: a process that waits seconds for a core can't tell a slow link from a silent one.
    for (const { runtime, program } of variantsOf(programs)) {
      const child = new ServerProcess([...program, runtime, ...urls]);
      assert.equal(await child.ended, 0, child.output());
      assert.deepEqual({ runtime, failed: child.output().match(/^failed.*/gm) }, { runtime, failed: null });
    }
  } finally {
    web.close();
    web2.close();
    await Promise.all([plain.close(), secure.close(), cluster.close()]);
  }
});
