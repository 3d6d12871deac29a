/** `tailrace append` behind nginx with its default limit on request bodies. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { runCli } from "../support/cli.ts";
import { hasNginx, startGrpcNginx, startNginx } from "../support/nginx.ts";
import { unless } from "../support/skip.ts";
import { restartingNode, temporaryFolder } from "./support.ts";

const timeout = 120_000;

describe(
  "without retries, an input of 3 MB fails, and the message names nginx's limit",
  unless(hasNginx, "nginx is not installed"),
  () => {
    const folder = temporaryFolder();
    const node = restartingNode(path.join(folder, "data"));
    const input = path.join(folder, "input");
    fs.writeFileSync(input, `${"x".repeat(99)}\n`.repeat(30_000));
    const proxies = [
      { name: "proxy_pass", start: () => startNginx(node.url(), "HTTP/2"), says: /too large \(status 413\)/ },
      { name: "grpc_pass", start: () => startGrpcNginx(node.url()), says: /limit on request bodies/ },
    ];
    for (const { name, start, says } of proxies) {
      test(name, { timeout }, async () => {
        const nginx = await start();
        try {
          const { code, stderr } = await runCli(nginx.url, ["append", name, input, "--retries", "0"]);
          assert.equal(code, 5, stderr);
          assert.match(stderr, says);
          assert.match(stderr, /the limit is 1 MB by default: set "client_max_body_size 0;"/);
        } finally {
          await nginx.close();
        }
      });
    }
  },
);
