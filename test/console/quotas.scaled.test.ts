/** The console's view of quotas. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { issuer } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { checkLooks, rowsOf, withConsole } from "./support/console.ts";
import { startSecuredConsole } from "./support/secured-console.ts";

const folder = temporaryFolder();

test("an operator sees the largest users, and a user sees no usage but their own", ifChromium, async (t) => {
  const [browser, secured] = await Promise.all([launchChromium(), startSecuredConsole(folder)]);
  t.after(() => Promise.all([browser.close(), secured.close()]));
  const rules = [
    { subject: `jwt:${issuer}:*`, allow: ["view"], streams: ["users/{sub}/*", "users/bob/a"] },
    { subject: `jwt:${issuer}:olga`, allow: ["observe"] },
  ];
  await secured.setPolicy({ rules });
  const streams = secured.admin(StreamService);
  await streams.setQuota({ quota: { prefix: "users/{sub}/", maxStreams: 2n, maxBytes: 1_000_000n } });
  await streams.setQuota({ quota: { prefix: "users/", maxLifetimeS: 30n * 86_400n } });
  for (const stream of ["users/ana/a", "users/bob/a", "users/bob/b"])
    await secured.admin(LogService).append({ stream, records: [{ value: new Uint8Array(450_000) }] });

  await withConsole(
    browser,
    secured.urlOf("#/quotas"),
    async (page) => {
      await page.getByText("users/ana/*").waitFor();
      const users = (await rowsOf(page, "Usage")).map(([prefix, , count]) => `${prefix} ${count}`);
      assert.deepEqual(users, ["users/* 3", "users/bob/* 2 of 2", "users/ana/* 1 of 2"]);
      await checkLooks(page, "quotas");
    },
    { token: await secured.jwt("olga") },
  );
  await withConsole(
    browser,
    secured.urlOf("#/quotas?q=users/bob/a"),
    async (page) => {
      await page.getByText("No usage to show").waitFor();
      await page.getByLabel("Look up a prefix").fill("");
      await page.getByText("users/ana/*").waitFor();
      assert.equal((await rowsOf(page, "Usage")).length, 1);
    },
    { token: await secured.jwt("ana") },
  );
});
