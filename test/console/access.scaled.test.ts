/** Signing in to the console, and its view of permissions, the policy and tokens. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { createAccessToken } from "../../src/access/access-token.ts";
import { systemRandom } from "../../src/host/random.ts";
import { AccessService } from "../../src/wire/gen/tailrace/v1/access_pb.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { ask, askRpc, bearer, Credentials, issuer } from "../protocols/support/secured-node.ts";
import { startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { type ConsoleOptions, checkLooks, markup, rowsOf, signIn, withConsole } from "./support/console.ts";
import { type SecuredConsole, startSecuredConsole } from "./support/secured-console.ts";

const policy = {
  blocked: ["cert:old-laptop", "serial:1c5e0a77"],
  roles: { billing: ["cert:billing-*", `jwt:${issuer}:ana`], operators: ["cert:prometheus", `jwt:${issuer}:olga`] },
  rules: [
    { subject: "role:billing", allow: ["append", "read"], streams: ["invoices/*", "prices"] },
    { subject: "role:operators", allow: ["observe", "administer"] },
    { subject: "role:operators", allow: ["read", "create", "configure", "delete"], streams: ["*"] },
    { subject: "cert:shop", allow: ["view"], streams: ["orders/*"] },
  ],
};

const folder = temporaryFolder();
let browser: Browser;
let secured: SecuredConsole;

const open = (fragment: string, options: ConsoleOptions, body: (page: Page) => Promise<void>) =>
  withConsole(browser, secured.urlOf(fragment), body, options);
const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const signInPage = (page: Page) => page.getByRole("heading", { name: "Sign in", exact: true }).waitFor();
const signedInAs = (page: Page, subject: string) => page.getByRole("link", { name: subject, exact: true }).waitFor();
const tabsOf = (page: Page) => page.getByRole("navigation", { name: "Access" }).getByRole("link").allTextContents();

async function rows(page: Page, table: string): Promise<string[][]> {
  await page.getByRole("table", { name: table, exact: true }).waitFor();
  return rowsOf(page, table);
}

async function accessToken(expiresInS = 3_600): Promise<{ token: string; id: string }> {
  const request = { allow: ["read"], streams: ["orders/*"], expiresInS };
  const { token, accessToken: stored } = await secured.admin(AccessService).createToken(request);
  return { token, id: stored?.id ?? "" };
}

async function certificateOf(name: string, roles: readonly string[] = []): Promise<ConsoleOptions> {
  const { certificate, key } = await secured.known.authority.make({ kind: "client", name, roles });
  return { clientCertificates: [{ origin: secured.node.url, cert: Buffer.from(certificate), key: Buffer.from(key) }] };
}

describe("access in the console", ifChromium, () => {
  before(async () => {
    [browser, secured] = await Promise.all([launchChromium(), startSecuredConsole(folder)]);
  });
  after(() => Promise.all([browser.close(), secured.close()]));

  test("an open node needs no sign-in, and says how to secure it", async () => {
    const node = await startNode({ data: path.join(folder, "open") });
    await withConsole(browser, `${node.url}/console/#/access`, async (page) => {
      await page.getByText("Everyone who can reach this node may do everything").waitFor();
      assert.deepEqual(await tabsOf(page), ["You", "Policy", "Check access"]);
      assert.equal(await page.getByRole("button", { name: /^Sign/ }).count(), 0);
      await checkLooks(page, "access-open");
    }).finally(() => node.end("SIGKILL"));
  });

  test("an administrator's certificate signs in, and the console says how to set the first policy", async () => {
    await open("#/access/policy", await certificateOf("root", ["admin"]), async (page) => {
      await signedInAs(page, "cert:root");
      await page.getByText("There is no access policy yet").waitFor();
      await checkLooks(page, "access-no-policy");
      await page.getByRole("link", { name: "Tokens" }).click();
      await page.getByText("No access tokens").waitFor();
      await checkLooks(page, "access-no-tokens");
    });
    await secured.setPolicy(policy);
  });

  test("a token signs in however it was pasted, survives a reload, and signs out", async () => {
    const { token, id } = await accessToken();
    await open("#/access", {}, async (page) => {
      await page.getByText("openssl pkcs12 -export").waitFor();
      await checkLooks(page, "sign-in");
      for (const [pasted, error] of [
        ["pässword", "This is not a token"],
        [createAccessToken(systemRandom).text, "belongs to another cluster"],
      ] as const) {
        await page.getByLabel("Token", { exact: true }).fill(pasted);
        await page.keyboard.press("Enter");
        await page.getByRole("alert").getByText(error).waitFor();
      }
      for (const pasted of [`  ${token} `, `"${token}"`, `Bearer ${token}`, `'Authorization: bearer  ${token}'`]) {
        await signIn(page, pasted);
        await page.reload();
        await signedInAs(page, `token:${id}`);
        assert.deepEqual(await tabsOf(page), ["You"]);
        assert.equal(await page.evaluate("document.cookie + localStorage.length + sessionStorage.length"), "00");
        await button(page, "Sign out").click();
        await signInPage(page);
        assert.deepEqual([await page.context().cookies(), await page.getByRole("alert").count()], [[], 0]);
      }
    });
  });

  test("a JWT that is too large for a cookie signs in, and signs out even while offline", async () => {
    await open("#/access", { token: await secured.jwt("ana", { groups: "g".repeat(4_000) }) }, async (page) => {
      await signedInAs(page, `jwt:${issuer}:ana`);
      await page.context().setOffline(true);
      await button(page, "Sign out").click();
      await page.getByRole("heading", { name: "Connecting" }).waitFor();
      await page.context().setOffline(false);
      await signInPage(page);
    });
  });

  test("a draft outlasts an expired token, but only for the same subject", async () => {
    await secured.admin(StreamService).createStream({ name: "prices" });
    await open("#/streams/prices", { token: await secured.jwt("ana") }, async (page) => {
      const draft = page.getByRole("textbox", { name: "Value", exact: true });
      const expire = async () => {
        // The node rejects an expired token that the browser still sends.
        const value = await secured.jwt("ana", { exp: 1 });
        await page.context().addCookies([{ name: "__Host-tailrace", value, secure: true, url: secured.node.url }]);
        await signInPage(page);
        assert.doesNotMatch(await page.getByRole("main").ariaSnapshot(), /prices|Append/);
      };
      await button(page, "Append").click();
      await draft.fill("my draft");
      await expire();
      await signIn(page, await secured.jwt("ana", { exp: Math.ceil(Date.now() / 1_000) + 12 }));
      await page.getByText("Your token has expired").waitFor();
      await signIn(page, await secured.jwt("ana"));
      await button(page, "Append the record").click();
      await page.getByRole("cell", { name: "my draft" }).waitFor();
      assert.equal(await page.title(), "prices · tailrace");

      await button(page, "Append").click();
      await draft.fill("private");
      await expire();
      await signIn(page, await secured.jwt("bob", { roles: ["billing"] }));
      await button(page, "Append").waitFor();
      assert.equal(await page.locator("dialog").count(), 0);
    });
  });

  test("another tab follows a sign-in and a sign-out", async () => {
    await open("#/access", {}, async (page) => {
      const value = createAccessToken(systemRandom).text;
      await page.context().addCookies([{ name: "__Host-tailrace", value, secure: true, url: secured.node.url }]);
      const other = await page.context().newPage();
      await other.goto(secured.urlOf("#/access"));
      await other.getByText("belongs to another cluster").waitFor();
      await signIn(page, await secured.jwt("ana"));
      await signedInAs(other, `jwt:${issuer}:ana`);
      await button(page, "Sign out").click();
      await other.getByText("Your session has ended").waitFor();
    });
  });

  test("a revoked and an expired token lead to the sign-in page, which says why and keeps the URL", async () => {
    const revoked = await accessToken();
    await open("#/access?kept=1", { token: revoked.token }, async (page) => {
      await secured.admin(AccessService).revokeToken({ id: revoked.id });
      await page.getByRole("alert").getByText("the access token was revoked").waitFor();
      await checkLooks(page, "sign-in-revoked");
      await signIn(page, (await accessToken(12)).token);
      await page.getByRole("alert").getByText("Your token has expired").waitFor();
      await checkLooks(page, "sign-in-expired");
      await signIn(page, await secured.jwt("ana"));
      assert.equal(page.url(), secured.urlOf("#/access?kept=1"));
    });
  });

  test("the cookie of another cluster locks out neither a token nor a certificate", async () => {
    const cookie = {
      name: "__Host-tailrace",
      value: createAccessToken(systemRandom).text,
      secure: true,
      url: secured.node.url,
    };
    await open("#/access", await certificateOf("shop"), async (page) => {
      const arrive = async () => {
        await page.context().addCookies([cookie]);
        await page.reload();
        await page.getByRole("alert").getByText("belongs to another cluster").waitFor();
        // The other cluster's console still needs it.
        assert.deepEqual(
          (await page.context().cookies()).map(({ value }) => value),
          [cookie.value],
        );
      };
      await arrive();
      await button(page, "Forget the token and try again").click();
      await signedInAs(page, "cert:shop");
      await arrive();
      await signIn(page, await secured.jwt("ana"));
      await signedInAs(page, `jwt:${issuer}:ana`);
    });
  });

  test("a caller with a certificate can try a token, and a blocked one is told so", async () => {
    const { token, id } = await accessToken();
    await open("#/access", await certificateOf("shop"), async (page) => {
      assert.deepEqual(await rows(page, "Your permissions"), [["view", "Read records, and see streams", "orders/*"]]);
      await button(page, "Sign in with a token").click();
      await page.getByLabel("Token", { exact: true }).fill(token);
      await page.keyboard.press("Enter");
      await signedInAs(page, `token:${id}`);
      await button(page, "Sign out").click();
      await signedInAs(page, "cert:shop");
    });
    await open("#/access", await certificateOf("old-laptop"), async (page) => {
      await page.getByRole("alert").getByText('the access policy blocks "cert:old-laptop"').waitFor();
    });
  });

  test("an administrator reads the policy as tables and as JSON", async () => {
    await open("#/access/policy", { token: await secured.jwt("olga") }, async (page) => {
      assert.deepEqual((await rows(page, "Rules")).slice(0, 2), [
        ["0", "role:billing", "appendread", "invoices/*prices"],
        ["1", "role:operators", "observeadminister", "the cluster"],
      ]);
      assert.deepEqual((await rows(page, "Roles"))[0], ["billing", `cert:billing-*jwt:${issuer}:ana`]);
      assert.deepEqual((await rows(page, "Blocked")).flat(), policy.blocked);
      await checkLooks(page, "access-policy");
      await page.getByRole("searchbox").fill("SHOP");
      await page.reload();
      assert.deepEqual(await rows(page, "Rules"), [["3", "cert:shop", "view", "orders/*"]]);
      await page.getByLabel("JSON").check();
      assert.deepEqual(JSON.parse((await page.locator("pre").textContent()) ?? ""), policy);
      await checkLooks(page, "access-policy-json");
    });
  });

  test("a check says why a call is allowed or denied, marks the rule, and has a URL without secrets", async () => {
    await open("#/access/check", { token: await secured.jwt("olga") }, async (page) => {
      const check = async (subject: string, stream: string, answer: string) => {
        await page.getByLabel("Subject").fill(subject);
        await page.getByLabel("Stream", { exact: true }).fill(stream);
        await page.keyboard.press("Enter");
        await page.getByRole("status").getByText(answer).waitFor();
      };
      const marked = () => page.locator("tr.marked code").allTextContents();
      await check("cert:shop", "orders/eu", 'rules[3] allows "cert:shop" to view "orders/*"');
      await page.reload();
      await page.getByText("Allowed", { exact: true }).waitFor();
      assert.deepEqual(await marked(), ["cert:shop", "orders/*"]);
      await checkLooks(page, "access-check");
      await check("cert:shop", "prices", 'No rule allows "cert:shop" to view "prices"');
      assert.deepEqual(await marked(), []);
      await checkLooks(page, "access-check-denied");
      await page.goBack();
      await page.getByText("Allowed", { exact: true }).waitFor();
      assert.equal(await page.getByLabel("Stream", { exact: true }).inputValue(), "orders/eu");

      const { token, id } = await accessToken();
      await check(token, "orders/eu", `created "token:${id}"`);
      assert.ok(!page.url().includes(token.slice(-20)), page.url());
      await check("cert:root", "orders/eu", "Denied, unless the certificate has the role admin");
      await check("cert:old-laptop", "orders/eu", "The policy blocks");
      await page.getByText("Denied", { exact: true }).waitFor();
      await check("nobody", "orders/eu", "Invalid subject");
      await page.goto(secured.urlOf("#/access/check?subject=cert:a&operation=fly"));
      await page.getByText("Invalid operation").waitFor();
    });
  });

  test("a caller creates a token with some of its permissions, sees its secret once, and revokes it", async () => {
    const options = { token: await secured.jwt("ana"), permissions: ["clipboard-read", "clipboard-write"] };
    await open("#/access", options, async (page) => {
      assert.deepEqual(await tabsOf(page), ["You", "Tokens"]);
      await checkLooks(page, "access-you");
      await page.getByRole("link", { name: "Tokens" }).click();
      await button(page, "Create token").click();
      const dialog = page.getByRole("dialog");
      assert.deepEqual(await dialog.locator("label strong").allTextContents(), [
        "view",
        "read",
        "contribute",
        "append",
      ]);
      await button(page, "Create token").last().click();
      await dialog.getByText("Choose at least one operation").waitFor();
      await dialog.getByRole("checkbox", { name: /^view/ }).check();
      await dialog.getByRole("alert").waitFor({ state: "detached" });
      const submit = async (streams: string, lifetime: string) => {
        await dialog.getByLabel("Streams", { exact: true }).fill(streams);
        await dialog.getByLabel("Lifetime").fill(lifetime);
        await page.keyboard.press("Enter");
      };
      await submit("orders/*", "15m");
      await dialog.getByText('You may not view "orders/*"').waitFor();
      await submit("prices", "soon");
      await dialog.getByText("The lifetime must be").waitFor();
      await checkLooks(page, "access-create-token");
      await submit("invoices/eu/*, prices", "15m");
      await button(page, "Copy the token").click();
      const token = await page.evaluate(() => navigator.clipboard.readText());
      await checkLooks(page, "access-new-token");
      assert.equal(await dialog.getByText("expires earlier").count(), 0);
      await button(page, "Done").click();

      const { tokens } = await secured.admin(AccessService).listTokens({});
      const { id = "", allow, streams, created, expires } = tokens.at(-1) ?? {};
      const lifetimeS = (expires?.seconds ?? 0n) - (created?.seconds ?? 0n);
      assert.deepEqual([allow, streams, lifetimeS], [["view"], ["invoices/eu/*", "prices"], 900n]);
      const use = () =>
        ask(secured.node.url, { method: "GET", path: "/v1/streams" }, bearer(secured.known.none, token));
      assert.equal((await use()).status, 200);
      assert.deepEqual(
        (await rows(page, "Tokens")).map(([shown]) => shown),
        [id],
      );
      assert.ok(!`${page.url()} ${await page.content()}`.includes(token.slice(-20)));

      await button(page, `Revoke ${id}`).click();
      await checkLooks(page, "access-revoke-token");
      assert.equal((await use()).status, 200);
      await button(page, "Revoke token").click();
      await page.getByText("No access tokens").waitFor();
      assert.equal((await use()).status, 401);
      await until(() => page.evaluate(() => document.activeElement !== document.body));
    });
  });

  test("a new token says when its lifetime was shortened", async () => {
    await open("#/access/tokens", { token: await secured.jwt("olga") }, async (page) => {
      await button(page, "Create token").click();
      await page.getByRole("checkbox", { name: /^observe/ }).check();
      await page.getByLabel("Lifetime").fill("99999d");
      await page.keyboard.press("Enter");
      await page.getByText("It expires earlier than you asked").waitFor();
    });
  });

  test("an administrator sees all tokens, and finds one by its whole text", async () => {
    const { token, id } = await accessToken();
    await open("#/access/tokens", { token: await secured.jwt("olga") }, async (page) => {
      assert.ok((await rows(page, "Tokens")).length > 1);
      await checkLooks(page, "access-tokens");
      await page.getByRole("searchbox").fill(token);
      await until(async () => (await rows(page, "Tokens")).length === 1);
      assert.equal(page.url(), secured.urlOf(`#/access/tokens?q=${id}`));
    });
  });

  test("markup and long text in subjects and roles stay text", async () => {
    const long = "x".repeat(255);
    const rules = [
      { subject: `role:${markup}`, allow: ["administer"] },
      { subject: `cert:${long}`, allow: ["read"], streams: [long] },
    ];
    await secured.setPolicy({ blocked: [`cert:${markup}`], roles: { [markup]: [`cert:a${markup}`] }, rules });
    await open("#/access", { token: await secured.jwt(markup, { roles: [markup] }) }, async (page) => {
      await signedInAs(page, `jwt:${issuer}:${markup}`);
      await page.getByRole("link", { name: "Tokens" }).click();
      await button(page, "Create token").click();
      await page.getByRole("checkbox").check();
      await page.keyboard.press("Enter");
      await button(page, "Done").click();
      await page.getByRole("cell", { name: `jwt:${issuer}:${markup}` }).waitFor();
      await page.getByRole("link", { name: "Policy" }).click();
      assert.deepEqual(await rows(page, "Roles"), [[markup, `cert:a${markup}`]]);
      await checkLooks(page, "access-policy-markup");
      await page.goto(secured.urlOf(`#/access/check?operation=observe&subject=cert:${encodeURIComponent(markup)}`));
      await page.getByText("The policy blocks").getByText("onerror").waitFor();
    });
  });

  test("a caller who may change a stream but not view it opens it by name, and appends", async () => {
    await secured.setPolicy({
      rules: [{ subject: `jwt:${issuer}:ana`, allow: ["append", "delete"], streams: ["drop/*"] }],
    });
    await secured.admin(StreamService).createStream({ name: "drop/box" });
    await open("#/streams", { token: await secured.jwt("ana") }, async (page) => {
      await page.getByLabel("Name of the stream").fill("drop/box");
      await checkLooks(page, "streams-by-name");
      await page.keyboard.press("Enter");
      await page.getByText("tailrace streams rm drop/box").waitFor();
      await checkLooks(page, "stream-unseen");
      await button(page, "Append").click();
      await page.getByRole("textbox", { name: "Value", exact: true }).fill("unseen");
      await button(page, "Append the record").click();
      await page.getByText("Appended the record").waitFor();
      assert.equal((await secured.admin(LogService).read({ stream: "drop/box" })).highWatermark, 1n);
    });
  });

  test("an anonymous caller signs in on the page of a shared link, and stays there", async () => {
    const anonymous = { subject: "anonymous", allow: ["view"], streams: ["news"] };
    await secured.setPolicy({ ...policy, rules: [...policy.rules, anonymous] });
    await open("#/streams/prices?tab=settings", {}, async (page) => {
      await page.getByText("You may not view").waitFor();
      await checkLooks(page, "anonymous");
      await button(page, "Sign in with a token").click();
      await signIn(page, await secured.jwt("ana"));
      await page.getByText("Next offset").waitFor();
    });
  });

  test("a page that anonymous callers may use offers the sign-in", async () => {
    await secured.setPolicy({ rules: [{ subject: "anonymous", allow: ["view"], streams: ["news"] }] });
    await open("#/access", {}, async (page) => {
      await page.getByText("You are not signed in").waitFor();
      assert.deepEqual(await tabsOf(page), ["You"]);
      await button(page, "Sign in with a token").click();
      await page.getByLabel("Token", { exact: true }).fill(await secured.jwt("nobody"));
      await page.keyboard.press("Enter");
      await page.getByText("You have no permissions").waitFor();
      await checkLooks(page, "access-no-permissions");
      await page.context().clearCookies();
      await page.getByText("Your session has ended").waitFor();
      await button(page, "Go on without a token").click();
      await signedInAs(page, "anonymous");
    });
  });

  longTest(
    "a node that restarted without a majority doesn't claim that permissions are lacking",
    {
      timeout: 180_000,
    },
    async () => {
      const known = await Credentials.create(temporaryFolder());
      const admin = await known.certificate("root", { roles: ["admin"] });
      const cluster = await startCluster({ nodes: 3, tls: known.authority });
      try {
        await askRpc(cluster.node(0).url, "StreamService/CreateStream", { name: "kept" }, admin);
        await cluster.end("SIGKILL");
        cluster.node(0).start();
        await cluster.node(0).process.untilPrinted("Serving at");
        const { certificate, key } = await known.authority.make({
          kind: "client",
          name: "ada",
          roles: ["admin"],
        });
        const clientCertificates = [
          { origin: cluster.node(0).url, cert: Buffer.from(certificate), key: Buffer.from(key) },
        ];
        const isWaiting = (page: Page) => page.getByText("This node has not caught up with a leader").waitFor();
        await withConsole(browser, `${cluster.node(0).url}/console/`, isWaiting);
        const body = async (page: Page) => {
          await isWaiting(page);
          await checkLooks(page, "waiting");
          await page.getByRole("link", { name: "See the state of the cluster" }).click();
          await page.getByText("Nodes up").waitFor();
          await page.goBack();
          cluster.node(1).start();
          await cluster.node(0).ready();
          await page.getByText("No records", { exact: true }).waitFor();
        };
        await withConsole(browser, `${cluster.node(0).url}/console/#/streams/kept`, body, { clientCertificates });
      } finally {
        await cluster.close();
      }
    },
  );
});
