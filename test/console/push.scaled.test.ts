/** The console's view of subscriptions. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import type { Browser, Page } from "playwright-core";
import { AccessService } from "../../src/wire/gen/tailrace/v1/access_pb.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import {
  GetSubscriptionResponseSchema,
  ListSubscriptionsResponseSchema,
  PushEvents,
  PushService,
  SubscriptionState,
} from "../../src/wire/gen/tailrace/v1/push_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { issuer } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { pushArgs } from "../support/push-node.ts";
import { type PushReceiver, startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";
import { checkLooks, markup, rowsOf, withConsole } from "./support/console.ts";
import { type SecuredConsole, startSecuredConsole } from "./support/secured-console.ts";

const timeout = 120_000;
const rules = [
  { subject: `jwt:${issuer}:ana`, allow: ["append", "read", "configure"], streams: ["*"] },
  { subject: `jwt:${issuer}:ana`, allow: ["observe"] },
  { subject: `jwt:${issuer}:sam`, allow: ["read"], streams: ["team/*"] },
  { subject: `jwt:${issuer}:sam`, allow: ["configure"], streams: ["team/sam/*"] },
];

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const field = (page: Page, name: string) => page.getByRole("dialog").getByLabel(name, { exact: true });
const submit = (page: Page) => page.locator("dialog button[type=submit]").click();
const shows = (page: Page, text: string | RegExp) => page.getByText(text).first().waitFor();

describe("the console's subscriptions", ifChromium, () => {
  const folder = temporaryFolder();
  let browser: Browser;
  let secured: SecuredConsole;
  let receiver: PushReceiver;

  const open = async (hash: string, body: (page: Page) => Promise<void>, name = "ana") =>
    withConsole(browser, secured.urlOf(`#/${hash}`), body, { token: await secured.jwt(name) });
  const append = (stream: string) => secured.admin(LogService).append({ stream, records: [{}] });
  const subscribe = (name: string, streams: string, settings = {}) =>
    secured
      .admin(PushService)
      .setSubscription({ name, streams, url: receiver.url, secret: receiver.secret, ...settings });
  const stored = async (name: string) => (await secured.admin(PushService).getSubscription({ name })).subscription;
  const requestsOf = (name: string) => receiver.requests.filter(({ subscription }) => subscription === name);

  before(
    async () => {
      [browser, secured, receiver] = await Promise.all([
        launchChromium(),
        startSecuredConsole(folder, pushArgs(folder)),
        startPushReceiver(),
      ]);
      await secured.setPolicy({ rules });
    },
    { timeout },
  );
  after(() => Promise.all([browser?.close(), secured?.close(), receiver?.close()]), { timeout });

  /** Reads the secret from its dialog, and checks that the browser has no trace of it afterwards. */
  async function takeSecret(page: Page): Promise<string> {
    const secret = await page
      .getByRole("dialog")
      .getByText(/^whsec_/)
      .textContent();
    await button(page, "Done").click();
    await shows(page, "Concurrency");
    const storage = await page.evaluate("JSON.stringify([localStorage, sessionStorage, history.state])");
    assert.ok(secret !== null);
    assert.ok(!`${page.url()} ${await page.content()} ${storage}`.includes(secret));
    return secret;
  }

  test("shows the lag of one for workers, and offers no setting of a webhook", { timeout }, async () => {
    await secured.admin(PushService).setSubscription({ name: "jobs", streams: "jobs/*", pull: true });
    await append("jobs/1");
    await open("subscriptions/jobs", async (page) => {
      await shows(page, "workers pull the records");
      await page.locator("dt:text-is('Lag') + dd").getByText("1").first().waitFor();
      await button(page, "Edit").click();
      await field(page, "Timeout").fill("2m");
      const absent = [button(page, "Rotate secret"), field(page, "URL"), field(page, "Batch"), field(page, "Headers")];
      assert.deepEqual(await Promise.all(absent.map((control) => control.count())), [0, 0, 0, 0]);
      await submit(page);
      await shows(page, "120 s");
    });
    await secured.admin(PushService).deleteSubscription({ name: "jobs" });
  });

  test("creates, edits, rotates and deletes one, and shows each secret once", { timeout }, async () => {
    await using endpoint = await startPushReceiver();
    await open("subscriptions", async (page) => {
      await shows(page, "No subscriptions");
      await button(page, "Create subscription").click();
      await field(page, "Name").fill("mail");
      await field(page, "Streams").fill("mail/*");
      await field(page, "Events").selectOption("both");
      await field(page, "URL").fill(`${endpoint.url}/hook`);
      await field(page, "Headers").fill("x-team: mail\nhunter2");
      await submit(page);
      await shows(page, "Headers: line 2 has no colon");
      await checkLooks(page, "subscription-create");
      await field(page, "Headers").fill("x-team: a: b\n");
      await submit(page);
      endpoint.secret = await takeSecret(page);
      await append("mail/eu");
      await endpoint.records(1);
      assert.equal((await stored("mail"))?.events, PushEvents.BOTH);

      await button(page, "Edit").click();
      await field(page, "Batch").fill("50");
      await page.getByLabel("Count every 502").check();
      await secured.admin(PushService).setSubscription({ name: "mail", concurrency: 3 });
      await submit(page);
      await shows(page, "50 records");
      assert.equal((await stored("mail"))?.concurrency, 3);

      await button(page, "Rotate secret").click();
      await submit(page);
      const rotated = await takeSecret(page);
      assert.notEqual(rotated, endpoint.secret);
      endpoint.secret = rotated;
      await append("mail/eu");
      await endpoint.records(2);
      const sent = endpoint.requests.map(({ path, headers }) => `${path} ${headers["x-team"]}`);
      assert.deepEqual(sent, ["/hook a: b", "/hook a: b"]);

      await button(page, "Edit").click();
      await page.getByLabel("Remove all headers").check();
      await submit(page);
      await until(async () => (await stored("mail"))?.headerNames.length === 0);
      assert.equal((await stored("mail"))?.countUnavailable, true);

      await button(page, "Delete").click();
      await submit(page);
      await shows(page, "No subscriptions");
    });
  });

  test("shows why one fails, and retries, pauses and replays it", { timeout }, async () => {
    await secured.admin(StreamService).createStream({ name: "dead" });
    await subscribe("billing", "orders/*", { deadLetterStream: "dead" });
    await subscribe("search", "catalog");
    receiver.answer = (_, response) => void response.writeHead(503, { "retry-after": "3000" }).end();
    await append("orders/eu");
    await open("subscriptions", async (page) => {
      await shows(page, "Backing off");
      const [[, ...billing] = [], [, ...search] = []] = await rowsOf(page, "Subscriptions");
      assert.match(billing.join("|"), /^Backing off\|1\|–\|the endpoint answered 503.*\|in \d+ min$/);
      assert.deepEqual(search, ["Active", "0", "–", "–", "–"]);
      await checkLooks(page, "subscriptions");

      await page.goto(secured.urlOf("#/streams/orders/eu?tab=subscriptions"));
      await page.getByRole("link", { name: "Records" }).waitFor();
      await shows(page, "Backing off");
      assert.equal((await rowsOf(page, "Subscriptions")).length, 1);
      await checkLooks(page, "stream-subscriptions");
      await button(page, "Create subscription").click();
      await field(page, "Name").fill("search");
      await field(page, "URL").fill(receiver.url);
      await submit(page);
      await shows(page, 'The subscription "search" exists already');
      await button(page, "Cancel").click();

      await page.getByRole("link", { name: "billing" }).click();
      assert.equal(await page.getByRole("link", { name: "dead" }).getAttribute("href"), "#/streams/dead");
      await checkLooks(page, "subscription");
      receiver.answer = () => 204;
      await button(page, "Retry now").click();
      await shows(page, /^Active$/);
      await until(async () => (await stored("billing"))?.lag === 0n);

      await button(page, "Pause").click();
      await button(page, "Resume").click();
      await button(page, "Pause").waitFor();

      const sent = requestsOf("billing").length;
      await button(page, "Replay").click();
      await field(page, "From").fill("17");
      await submit(page);
      await shows(page, '"17" is not a time');
      await field(page, "From").fill("1h");
      await submit(page);
      await until(() => requestsOf("billing").length > sent);

      await append("dead");
      await button(page, "Replay").click();
      await page.getByRole("radiogroup").getByText("Dead letters").click();
      await submit(page);
      await until(() => requestsOf("billing").length > sent + 1);
    });
  });

  test("offers a caller only what its permissions on the whole pattern allow", { timeout }, async () => {
    await Promise.all([subscribe("of-sam", "team/sam/*"), subscribe("of-team", "team/*"), subscribe("payroll", "t*")]);
    const visit = async (page: Page) => {
      await shows(page, "of-team");
      assert.equal((await rowsOf(page, "Subscriptions")).length, 2);
      await button(page, "Create subscription").click();
      await field(page, "Name").fill("wide");
      await field(page, "Streams").fill("team/*");
      await field(page, "URL").fill(receiver.url);
      await submit(page);
      await shows(page, 'You may not configure "team/*"');
      for (const [name, buttons] of [
        ["of-sam", 1],
        ["of-team", 0],
      ] as const) {
        await page.goto(secured.urlOf(`#/subscriptions/${name}`));
        await page.getByRole("heading", { name }).waitFor();
        await shows(page, "Concurrency");
        assert.equal(await button(page, "Delete").count(), buttons);
      }
      await page.goto(secured.urlOf("#/subscriptions/none"));
      await shows(page, "There is no such subscription");
    };
    await open("subscriptions", visit, "sam");
  });

  test("offers an access token no change that would make it the owner, or tell it the secret", {
    timeout,
  }, async () => {
    await subscribe("by-token", "token/*");
    await secured.setPolicy({
      rules: [...rules, { subject: "cert:root", allow: ["read", "configure"], streams: ["*"] }],
    });
    const request = { allow: ["read", "configure"], streams: ["token/*"], expiresInS: 600 };
    const { token } = await secured.admin(AccessService).createToken(request);
    const visit = async (page: Page) => {
      await shows(page, "by-token");
      assert.equal(await button(page, "Create subscription").count(), 0);
      await page.getByRole("link", { name: "by-token" }).click();
      await button(page, "Pause").waitFor();
      assert.equal(await button(page, "Edit").or(button(page, "Rotate secret")).count(), 0);
    };
    await withConsole(browser, secured.urlOf("#/subscriptions"), visit, { token });
  });

  test("shows markup as text, and explains a node without a key or without push", { timeout }, async () => {
    const subscription = {
      name: markup,
      streams: markup,
      origin: markup,
      owner: markup,
      reason: markup,
      headerNames: [markup],
      deadLetterStream: markup,
      state: SubscriptionState.BLOCKED,
      lastError: { message: markup, stream: markup },
    };
    const list = (subscriptions: (typeof subscription)[]) =>
      toBinary(ListSubscriptionsResponseSchema, create(ListSubscriptionsResponseSchema, { subscriptions }));
    await open("access", async (page) => {
      await answer(page, "ListSubscriptions", list([]));
      await page.getByRole("link", { name: "Subscriptions" }).click();
      await shows(page, "--push-key");
      await checkLooks(page, "subscriptions-off");

      await answer(page, "ListSubscriptions", list([subscription]));
      const one = create(GetSubscriptionResponseSchema, { subscription });
      await answer(page, "GetSubscription", toBinary(GetSubscriptionResponseSchema, one));
      await shows(page, "This node has no push key");
      await page.getByRole("link", { name: markup }).click();
      await shows(page, "Concurrency");
      await checkLooks(page, "subscription-markup");

      // To an older node, PushService is as unknown as this service.
      await page.route("**/tailrace.v1.PushService/*", (route) =>
        route.continue({ url: route.request().url().replace("PushService", "LaterService") }),
      );
      await shows(page, "A node is too old for subscriptions");
    });
  });
});

async function answer(page: Page, rpc: string, message: Uint8Array): Promise<void> {
  const body = Buffer.concat([encodeEnvelope(0, message), encodeEnvelope(0x80, Buffer.from("grpc-status: 0\r\n"))]);
  await page.route(`**/${rpc}`, (route) => route.fulfill({ contentType: "application/grpc-web+proto", body }));
}
