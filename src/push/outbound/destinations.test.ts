/** `Destinations` opens no connection, and its resolver here is a table. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { readIpRange } from "../../base/ip-address.ts";
import { Destinations } from "./destinations.ts";
import { readEndpoint } from "./endpoint.ts";

function setUp(names: Record<string, readonly string[] | "silent">, allowed: readonly string[] = []) {
  const clock = new ManualClock();
  const asked: string[] = [];
  const destinations = new Destinations({
    nodeId: () => "n1",
    clock,
    allowed: allowed.map(readIpRange),
    nodes: () => ({ hosts: ["10.0.0.1", "n2.test", "stopped.test"], ports: [8400, 8401] }),
    async resolve(name) {
      asked.push(name);
      const found = names[name];
      if (found === undefined) throw new Error("no such name");
      return found === "silent" ? await new Promise<never>(() => {}) : found;
    },
  });
  return { clock, asked, lookUp: (url: string) => destinations.addressesOf(readEndpoint(url)) };
}

test("one private address among public ones rejects the name, and the error doesn't reveal it", async () => {
  const { lookUp } = setUp({ "a.test": ["8.8.8.8", "2606:4700::1"], "b.test": ["8.8.8.8", "fd00::1"] });
  assert.deepEqual(await lookUp("https://a.test"), ["8.8.8.8", "2606:4700::1"]);
  await assert.rejects(lookUp("https://b.test"), /an address of b.test is not public.*--push-allow/);
});

test("each spelling of an address in a URL is checked as that address", async () => {
  const { lookUp, asked } = setUp({});
  const ipv4 = [
    "2130706433",
    "0x7f000001",
    "0177.0.0.1",
    "127.1",
    "0x7f.1",
    "127.0.0.1.",
    "%31%32%37.0.0.1",
    "①②⑦.0.0.1",
  ];
  for (const host of [...ipv4, "a.test@127.0.0.1", "127.0.0.1\\@a.test", "127.0.0.1#@a.test"]) {
    await assert.rejects(lookUp(`https://${host}/`), /: 127\.0\.0\.1 is not public/, host);
  }
  for (const host of ["[::ffff:127.0.0.1]", "[0:0:0:0:0:0:0:1]", "LOCALHOST.", "app.localhost"]) {
    await assert.rejects(lookUp(`https://${host}/`), /is not public/, host);
  }
  assert.deepEqual(asked, []);
});

test("an answer with a zone, or one that is no address, is rejected", async () => {
  const { lookUp } = setUp({ "zone.test": ["fe80::1%eth0"], "odd.test": ["localhost"] }, ["0.0.0.0/0", "::/0"]);
  await assert.rejects(lookUp("https://zone.test"), /is link-local, which not even --push-allow permits/);
  await assert.rejects(lookUp("https://odd.test"), /is not the address of one host/);
});

test("localhost has the loopback addresses that are allowed", async () => {
  assert.deepEqual(await setUp({}, ["127.0.0.0/8", "::1"]).lookUp("http://localhost:8787"), ["127.0.0.1", "::1"]);
  assert.deepEqual(await setUp({}, ["127.0.0.1"]).lookUp("http://localhost:8787"), ["127.0.0.1"]);
});

test("the ports of nodes are rejected, and other ports of their machines are not", async () => {
  const { lookUp } = setUp({ "n2.test": ["10.0.0.2"], "alias.test": ["10.0.0.2"] }, ["0.0.0.0/0", "::/0"]);
  for (const host of ["10.0.0.1:8400", "alias.test:8401", "localhost:8400", "127.0.0.9:8400", "[::ffff:a00:1]:8401"]) {
    await assert.rejects(lookUp(`http://${host}`), /is a node of this cluster on port 840/, host);
  }
  assert.deepEqual(await lookUp("http://10.0.0.1:8402"), ["10.0.0.1"]);
  assert.deepEqual(await lookUp("http://10.0.0.3:8400"), ["10.0.0.3"]);
});

test("without an allowed range, plain HTTP is rejected before the name exists", async () => {
  await assert.rejects(setUp({}).lookUp("http://later.test"), /--push-allow of node "n1", which plain HTTP requires/);
});

test("a name is looked up once for many requests, and checked again when it changes", async () => {
  const names = { "a.test": ["8.8.8.8"] };
  const { lookUp, asked, clock } = setUp(names);
  await Promise.all([lookUp("https://a.test/1"), lookUp("https://a.test/2")]);
  names["a.test"] = ["10.0.0.9"];
  assert.deepEqual([await lookUp("https://a.test"), asked], [["8.8.8.8"], ["a.test"]]);
  await clock.pass(10_000);
  await assert.rejects(lookUp("https://a.test"), /an address of a.test is not public/);
  names["a.test"] = ["8.8.4.4"];
  assert.deepEqual(await lookUp("https://a.test"), ["8.8.4.4"]);
});

test("a silent name server delays no other name", async () => {
  const { lookUp } = setUp({ "slow.test": "silent", "n2.test": "silent", "a.test": ["8.8.8.8"] });
  void lookUp("https://slow.test");
  assert.deepEqual(await lookUp("https://a.test"), ["8.8.8.8"]);
});
