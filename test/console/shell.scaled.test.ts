/** The parts of the console that all views share: gRPC-Web, the keyboard, themes, URLs and the offline state. */

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { Browser } from "playwright-core";
import { connect } from "../../src/client/index.ts";
import { ifChromium, launchChromium } from "../browser/support/pages.ts";
import { separateHosts } from "../cluster/support/hosts.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { checkLooks, markup, withConsole } from "./support/console.ts";

const options = { timeout: 120_000 };

describe("the console", ifChromium, () => {
  const data = temporaryFolder();
  let browser: Browser;
  let node: NodeProcess;
  before(async () => {
    [browser, node] = await Promise.all([launchChromium(), startNode({ data, args: ["--cors-origins", "*"] })]);
    await create("orders");
  });
  after(() => Promise.all([browser.close(), node.end("SIGKILL")]));

  async function create(name: string): Promise<void> {
    await using client = connect(node.url);
    await client.stream(name).create();
  }

  test("opens at the node's address, and calls it only by gRPC-Web", options, () =>
    withConsole(browser, node.url, async (page) => {
      assert.equal(page.url(), `${node.url}/console/`);
      const contentTypes = new Set<string | undefined>();
      page.on("request", (request) => contentTypes.add(request.headers()["content-type"]));
      await page.getByRole("link", { name: "orders", exact: true }).click();
      await page.getByRole("link", { name: "Settings" }).waitFor();
      assert.deepEqual([...contentTypes], ["application/grpc-web+proto"]);
    }),
  );

  test("is navigated by keyboard, and by the browser's history", options, () =>
    withConsole(browser, node.url, async (page) => {
      const hasFocus = (selector: string) => page.locator(`${selector}:focus`).waitFor();
      await page.getByRole("link", { name: "orders", exact: true }).waitFor();
      await page.keyboard.press("Tab");
      await page.keyboard.press("Enter");
      await hasFocus("main");
      await page.keyboard.press("/");
      await hasFocus("input[type=search]");
      await page.reload();
      await page.getByRole("link", { name: "Cluster", exact: true }).waitFor();
      // The skip link, the logo, Streams, Consumers, Subscriptions and Cluster.
      for (let tabs = 0; tabs < 6; tabs++) await page.keyboard.press("Tab");
      await page.keyboard.press("Enter");
      await page.getByRole("heading", { name: "Cluster", level: 1 }).waitFor();
      await hasFocus("main");
      await page.goBack();
      await page.getByRole("heading", { name: "Streams", level: 1 }).waitFor();
    }),
  );

  test("a search that is typed right after a click on a link applies to the link's page", options, () =>
    withConsole(browser, `${node.url}/console/#/streams?prefix=ord`, async (page) => {
      const hash = await page.getByRole("searchbox").evaluate((input: HTMLInputElement) => {
        location.hash = "#/streams";
        input.value = "ers";
        input.dispatchEvent(new Event("input"));
        return location.hash;
      });
      assert.equal(hash, "#/streams?q=ers");
    }),
  );

  test("follows the system's theme, and remembers another choice", options, () =>
    withConsole(
      browser,
      node.url,
      async (page) => {
        const ground = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
        assert.equal(await ground(), "rgb(13, 17, 23)");
        await page.getByRole("button", { name: "Use the light theme" }).click();
        await page.reload();
        assert.equal(await ground(), "rgb(246, 247, 249)");
      },
      { colorScheme: "dark" },
    ),
  );

  test("copies text over plain HTTP, where browsers have no clipboard API", options, () =>
    withConsole(browser, `${node.url.replace("127.0.0.1", "log.example.com")}/console/#/access`, async (page) => {
      assert.equal(await page.evaluate("isSecureContext"), false);
      await page.getByRole("button", { name: "Copy the commands" }).click();
      await page.getByRole("link", { name: "Streams", exact: true }).click();
      await page.getByRole("searchbox").press("Control+v");
      assert.match(await page.getByRole("searchbox").inputValue(), /^tailrace certs init/);
    }),
  );

  test("names the remedy when a proxy hides the page's origin from the node", options, () =>
    withConsole(browser, node.url, async (page) => {
      await page.route("**/GetCaller", (route) => route.fulfill({ status: 403 }));
      await page.reload();
      await page.getByRole("alert").getByText(`--cors-origins ${node.url}`).waitFor();
    }),
  );

  test("says when a URL leads nowhere", options, () =>
    withConsole(browser, `${node.url}/console/#/${markup}/%E0%A4%A?=&%`, async (page) => {
      await page.getByText("There is no such view").waitFor();
      await checkLooks(page, "shell-not-found");
    }),
  );

  test("says when the node is down, keeps what it shows, and goes on by itself", options, () =>
    withConsole(browser, node.url, async (page) => {
      const offline = page.getByRole("alert").filter({ hasText: "Offline" });
      await page.getByRole("link", { name: "orders", exact: true }).waitFor();
      await node.end("SIGKILL");
      await offline.waitFor();
      assert.ok(await page.getByRole("link", { name: "orders", exact: true }).isVisible());
      await checkLooks(page, "shell-offline");
      node = await startNode({ data, args: ["--listen", new URL(node.url).host] });
      await create("returns");
      await page.getByRole("link", { name: "returns", exact: true }).waitFor();
      await offline.waitFor({ state: "detached" });
    }),
  );

  longTest("doesn't claim that there are no streams on a node that starts without a majority", options, () =>
    withCluster({ nodes: 3, network: separateHosts }, async ({ nodes }) => {
      const [first = assert.fail()] = nodes;
      await using client = connect(first.url);
      await client.stream("orders").create();
      await Promise.all(nodes.map((each) => each.end("SIGKILL")));
      first.start();
      await until(() =>
        fetch(`${first.url}/console/`).then(
          ({ ok }) => ok,
          () => false,
        ),
      );
      await withConsole(browser, `${first.url}/console/#/cluster`, async (page) => {
        const figure = page.locator(".figures > div").filter({ hasText: "Streams" });
        assert.match((await figure.locator("dd").textContent()) ?? "", /^(unknown|1)$/);
      });
    }),
  );

  test("still knows the previous page of the tree after a visit to a stream", options, () =>
    withConsole(browser, `${node.url}/console/#/streams?prefix=paged/`, async (page) => {
      await using client = connect(node.url);
      await Promise.all(Array.from({ length: 101 }, (_, at) => client.stream(`paged/${100 + at}`).create()));
      await page.getByRole("link", { name: "Next page" }).click();
      await page.getByRole("link", { name: "200", exact: true }).click();
      await page.getByRole("link", { name: "Settings" }).waitFor();
      await page.goBack();
      await page.getByRole("link", { name: "Previous page" }).click();
      await page.getByRole("link", { name: "100", exact: true }).waitFor();
    }),
  );

  test("says when the node hangs", options, () =>
    withConsole(browser, node.url, async (page) => {
      const offline = page.getByRole("alert").filter({ hasText: "Offline" });
      await page.getByRole("link", { name: "orders", exact: true }).waitFor();
      node.pause();
      await offline.waitFor().finally(() => node.resume());
      await offline.waitFor({ state: "detached" });
    }),
  );
});
