/**
 * `npm run screenshot`: takes the manual's picture of the console, while a real cluster gets made-up orders. It needs
 * Chromium, and looks best with the font Inter.
 */
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, json } from "../src/client/index.ts";
import { launchChromium } from "../test/browser/support/pages.ts";
import { withConsole } from "../test/console/support/console.ts";
import { startDev } from "../test/support/dev-cluster.ts";

const [file = "docs/reference/console.png"] = process.argv.slice(2);
const statuses = ["placed", "paid", "packed", "shipped", "paid", "refunded", "placed"];
const cities = ["Lisbon", "Osaka", "Nairobi", "Oslo", "Lima"];

const data = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-screenshot-"));
const cluster = await startDev({ nodes: 3, data });
const browser = await launchChromium();
const client = connect(cluster.urls);
const orders = client.stream("shop/orders", { codec: json(), contentType: "application/json" });
const stop = new AbortController();
try {
  await orders.appendAll(Array.from({ length: 8_000 }, (_, number) => orderOf(number)));
  const appending = keepAppending(8_000);
  const url = `${cluster.urls[0]}/console/#/streams/${orders.name}`;
  const screen = { viewport: { width: 1280, height: 720 }, deviceScaleFactor: 1.5 };
  await withConsole(
    browser,
    url,
    async (page) => {
      await page
        .getByRole("link", { name: /^Record 82\d\d$/ })
        .first()
        .waitFor();
      await page.screenshot({ path: file });
    },
    screen,
  );
  stop.abort();
  await appending;
  console.log(`Wrote ${file}`);
} finally {
  stop.abort();
  await Promise.all([client.close({ timeoutMs: 1_000 }), browser.close()]);
  await cluster.end("SIGTERM");
  fs.rmSync(data, { recursive: true });
}

async function keepAppending(first: number): Promise<void> {
  for (let number = first; !stop.signal.aborted; number++) {
    await Promise.all([orders.appendAll([orderOf(number)]), sleep(40)]);
  }
}

function orderOf(number: number) {
  const value = {
    order: 20_000 + number,
    status: statuses[number % statuses.length],
    total: (((number * 7_919) % 24_000) + 500) / 100,
    city: cities[(number * 3) % cities.length],
  };
  return { key: `customer-${(number * 37) % 900}`, headers: { source: "checkout" }, value };
}
