/** A caller with `read` on one prefix sees nothing else, in any view of the console. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Page } from "playwright-core";
import { ConsumerService } from "../../src/wire/gen/tailrace/v1/consumer_pb.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { issuer } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";
import { withConsole } from "./support/console.ts";
import { type SecuredConsole, startSecuredConsole } from "./support/secured-console.ts";

/** Every name and value that the caller may not see contains this word. */
const secret = "payroll";
const streams = ["orders/eu", `${secret}/eu`, `orders-${secret}`, `orders${secret}/eu`];
const rules = [
  { subject: `jwt:${issuer}:ana`, allow: ["read"], streams: ["orders/*"] },
  { subject: `cert:${secret}`, allow: ["append"], streams: [`${secret}/*`] },
];

/** Each URL, and a text that appears when its view has loaded. */
const views = {
  "#/streams": "orders",
  "#/streams?prefix=orders/": "eu",
  "#/streams?q=pay": 'No name contains "pay"',
  "#/streams?q=eu": "orders/",
  "#/streams?prefix=_": 'No name begins with "_"',
  "#/streams/orders/eu?offset=0": "value of orders/eu",
  "#/streams/orders/eu?tab=settings": "Next offset",
  "#/streams/orders/eu?tab=consumers": "cursor-of-orders",
  "#/streams/orders/none": "There is no stream of this name",
  "#/consumers": "group-of-orders",
  "#/consumers/orders/eu?group=group-of-orders": "Dead letters",
  "#/subscriptions": "Push is off",
  "#/streams/orders/eu?tab=subscriptions": "Push is off",
  "#/streams/_audit": "You may not view",
  "#/cluster": 'needs the permission "observe"',
  "#/access": "orders/*",
  "#/access/policy": "needs a permission that you lack",
  "#/access/check?subject=cert:root": "needs a permission that you lack",
};

/** These pages repeat the name in their URL. */
const forbiddenViews = {
  [`#/streams/${secret}/eu`]: "You may not view",
  [`#/consumers/${secret}/eu?group=any`]: 'need the permission "read"',
  [`#/streams?prefix=${secret}/`]: "No name begins with",
};

const changes = /^(create|new|append|send|edit|configure|change|close(?! the)|trim|fence|delete|move|revoke)\b/i;

const folder = temporaryFolder();

test("a caller with read on one prefix sees nothing else, and causes no denied call", ifChromium, async () => {
  const [browser, secured] = await Promise.all([launchChromium(), startSecuredConsole(folder)]);
  async function visitAll(page: Page): Promise<void> {
    const responses = await recordResponses(page);
    const visit = async (fragment: string, text: string) => {
      await page.goto(secured.urlOf(fragment));
      await page.getByRole("main").getByText(text).first().waitFor();
      const buttons = await page.locator("main :is(button, a.button)").evaluateAll((all) => {
        return all.map((each) => each.getAttribute("aria-label") ?? each.textContent?.trim() ?? "");
      });
      assert.deepEqual(
        buttons.filter((name) => changes.test(name)),
        [],
        fragment,
      );
    };
    for (const [fragment, text] of Object.entries(views)) {
      await visit(fragment, text);
      assert.ok(!(await page.content()).includes(secret), fragment);
    }
    for (const [fragment, text] of Object.entries(forbiddenViews)) await visit(fragment, text);
    const links = await page.getByRole("navigation", { name: "Main" }).getByRole("link").allTextContents();
    assert.deepEqual(links, ["Streams", "Consumers", "Subscriptions", "Quotas", "Access"]);

    await until(() => responses.some((text) => text.includes("value of orders/eu")));
    const isDenial = (text: string) => /grpc-status: ?(7|16)\b/.test(text);
    assert.deepEqual(
      responses.filter((text) => text.includes(secret) || isDenial(text)),
      [],
    );
  }
  try {
    await fill(secured);
    await withConsole(browser, secured.urlOf("#/access"), visitAll, { token: await secured.jwt("ana") });
  } finally {
    await Promise.all([browser.close(), secured.close()]);
  }
});

async function fill({ admin, setPolicy }: SecuredConsole): Promise<void> {
  await setPolicy({ rules });
  for (const stream of streams) {
    const [owner] = stream.split("/");
    await admin(LogService).append({ stream, records: [{ value: Buffer.from(`value of ${stream}`) }] });
    await admin(ConsumerService).setCursor({ stream, cursor: `cursor-of-${owner}`, offset: 0n });
    await admin(ConsumerService).setGroup({ stream, group: `group-of-${owner}` });
  }
}

/** Collects the status and each chunk of every response from now on. Playwright has no bodies of open calls. */
async function recordResponses(page: Page): Promise<readonly string[]> {
  const responses: string[] = [];
  await page.exposeFunction("recordResponse", (text: string) => responses.push(text));
  await page.addInitScript(`{
    const original = fetch;
    globalThis.fetch = async (...request) => {
      const response = await original(...request);
      recordResponse(response.url + " grpc-status: " + response.headers.get("grpc-status"));
      const write = (chunk) => recordResponse(response.url + " " + new TextDecoder().decode(chunk));
      response.clone().body?.pipeTo(new WritableStream({ write })).catch(() => {});
      return response;
    };
  }`);
  await page.reload();
  return responses;
}
