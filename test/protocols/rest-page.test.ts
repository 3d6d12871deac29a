/** The commands in docs/reference/rest.md run as written: over HTTP/1.1 and HTTP/2, directly and behind nginx. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { check, stepsIn } from "../support/console-steps.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { ingestChapters } from "../support/ingest-chapters.ts";
import { hasNginx, startNginx } from "../support/nginx.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { needsPrograms } from "../support/tools.ts";

const page = fs.readFileSync(new URL("../../docs/reference/rest.md", import.meta.url), "utf8");
const steps = [...page.matchAll(/^## (.*)$/gm)].flatMap(([, chapter = ""]) =>
  ingestChapters.includes(chapter) ? [] : stepsIn(page, chapter),
);

test("each command of the page is a step", () => {
  const ingestSteps = ingestChapters.flatMap((chapter) => stepsIn(page, chapter));
  assert.equal(steps.length + ingestSteps.length, page.match(/^\$ /gm)?.length);
});

for (const version of ["HTTP/1.1", "HTTP/2"] as const) {
  for (const isProxied of [false, true]) {
    const options = {
      ...needsPrograms("curl"),
      timeout: 180_000,
      ...unless(hasNginx || !isProxied, "nginx is not installed"),
    };
    test(`over ${version}${isProxied ? ", behind nginx" : ""}`, options, async () => {
      const folder = temporaryFolder();
      fs.writeFileSync(path.join(folder, ".curlrc"), version === "HTTP/2" ? "http2-prior-knowledge\n" : "");
      const node = await startNode({ data: path.join(folder, "data") });
      const nginx = isProxied ? await startNginx(node.url, version) : undefined;
      try {
        const { host } = new URL((nginx ?? node).url);
        for (const step of steps) {
          const adapted = `{ ${step.command.replaceAll("localhost:8400", host)}; } | tr -d '\\r'`;
          await check(step, adapted, { ...process.env, CURL_HOME: folder }, folder);
        }
      } finally {
        await nginx?.close();
        await node.end("SIGKILL");
      }
    });
  }
}
