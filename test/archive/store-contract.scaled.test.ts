/** The contract of `Store`, in a folder and on two real S3 servers. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { openStore } from "../../src/archive/open-store.ts";
import { type OpenStore, pageObjectsMax } from "../../src/archive/store.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { S3Proxy } from "../support/s3-proxy.ts";
import { hasS3Server, type S3Server, s3ServerNames, startS3Server } from "../support/s3-servers.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
const folder = temporaryFolder();

describe("a folder", () => {
  testContract(() => openStore(folder, { usedBy: "node" }));
});

for (const name of variantsOf(s3ServerNames)) {
  describe(name, unless(hasS3Server(name), `${name} is not installed`), () => {
    let server: S3Server;
    before(
      async () => {
        server = await startS3Server(name);
      },
      { timeout },
    );
    after(() => server.stop());

    testContract(() => openStore(`${server.place}/a prefix`, { usedBy: "node", environment: server.environment }));

    test("a wrong secret is rejected", async () => {
      const environment = { ...server.environment, AWS_SECRET_ACCESS_KEY: "wrong" };
      const store = openStore(server.place, { usedBy: "node", environment });
      await assert.rejects(store.put("a", Buffer.from("a")), /status 403, SignatureDoesNotMatch/);
      await assert.rejects(store.sizeOf("a"), /status 403/);
      store.close();
    });

    test("a write survives a short outage", async () => {
      const proxy = await S3Proxy.start(server);
      const store = openStore(server.place, { usedBy: "node", environment: proxy.environment });
      proxy.become("down");
      const written = store.put("outage", randomBytes(1 << 20));
      await until(() => proxy.count("PUT") > 0);
      proxy.become("up");
      await written;
      assert.equal(await store.sizeOf("outage"), 1 << 20);
      store.close();
      await proxy.close();
    });
  });
}

function testContract(open: () => OpenStore): void {
  const storeTest = (name: string, body: (store: OpenStore) => Promise<void>) =>
    test(name, { timeout }, async () => {
      const store = open();
      await body(store).finally(() => store.close());
    });
  const keysIn = async (store: OpenStore, below: string) => (await store.list(below)).map(({ key }) => key).sort();

  storeTest("an object is read as it was last written, whatever its size", async (store) => {
    for (const size of [(4 << 20) + 1, 0, 1]) {
      const bytes = randomBytes(size);
      await store.put("sizes/object", bytes);
      assert.ok(bytes.equals((await store.get("sizes/object")) ?? assert.fail("missing")));
      assert.equal(await store.sizeOf("sizes/object"), size);
      const [listed] = await store.list("sizes/");
      assert.deepEqual([listed?.key, listed?.bytes], ["sizes/object", size]);
      assert.ok(Math.abs((listed?.modifiedMs ?? 0) - Date.now()) < timeout);
    }
  });

  storeTest("a removed object is missing, and can be removed again", async (store) => {
    await store.put("removed/object", Buffer.from("a"));
    await store.remove("removed/object");
    await store.remove("removed/object");
    assert.deepEqual(
      [await store.get("removed/object"), await store.sizeOf("removed/object"), await store.list("removed/")],
      [undefined, undefined, []],
    );
  });

  storeTest("keys may have characters that URLs and XML escape", async (store) => {
    const keys = ["a b", "a+b", "a%20b", "a&b=c", "<a>", `"a'`, "a?b#c", "(a)*!~", "ü/日本"].map((key) => `odd/${key}`);
    for (const key of keys) await store.put(key, Buffer.from(key));
    await store.put("odder/other", Buffer.from("not below odd/"));
    assert.deepEqual(await keysIn(store, "odd/"), keys.toSorted());
    for (const key of keys) assert.equal(new TextDecoder().decode(await store.get(key)), key);
    for (const key of keys) await store.remove(key);
    assert.deepEqual(await keysIn(store, "odd/"), []);
  });

  storeTest("a scan returns each object once, in bounded pages, while listed objects are removed", async (store) => {
    const keys = Array.from({ length: pageObjectsMax + 20 }, (_, i) => `many/${i % 3}/${i}`);
    const left = [...keys];
    const writeAll = async () => {
      for (let key = left.pop(); key !== undefined; key = left.pop()) await store.put(key, new Uint8Array());
    };
    await Promise.all(Array.from({ length: 8 }, writeAll));
    const pages: string[][] = [];
    for await (const page of store.scan("many/")) {
      pages.push(page.map(({ key }) => key));
      for (const { key } of page.slice(-3)) await store.remove(key);
    }
    assert.deepEqual(
      pages.map(({ length }) => length),
      [pageObjectsMax, 20],
    );
    assert.deepEqual(pages.flat().sort(), keys.sort());
  });
}
