import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { TrustedProxies } from "./trusted-proxies.ts";

describe("trusted proxies", () => {
  const proxies = new TrustedProxies(["10.1.2.3/8", "192.0.2.7", "fd00::/8", "::1"]);
  const rows = [
    { address: "10.255.0.1", isTrusted: true },
    { address: "11.0.0.1", isTrusted: false },
    { address: "192.0.2.7", isTrusted: true },
    { address: "192.0.2.8", isTrusted: false },
    { address: "::ffff:10.0.0.1", isTrusted: true },
    { address: "::ffff:a00:1", isTrusted: true },
    { address: "0:0:0:0:0:FFFF:0a00:0001", isTrusted: true },
    { address: "::ffff:11.0.0.1", isTrusted: false },
    { address: "fd12:3456::1", isTrusted: true },
    { address: "fd12::1%eth0", isTrusted: true },
    { address: "fe80::1", isTrusted: false },
    { address: "0:0:0:0:0:0:0:1", isTrusted: true },
    { address: "", isTrusted: false },
    { address: "10.0.0.1.example.com", isTrusted: false },
  ];
  for (const { address, isTrusted } of rows) {
    test(`${isTrusted ? "include" : "don't include"} "${address}"`, () => {
      assert.deepEqual([proxies.has(address), proxies.has(address)], [isTrusted, isTrusted]);
    });
  }

  test("that cover all IPv6 addresses include no IPv4 address", () => {
    const all = new TrustedProxies(["::/0"]);
    assert.deepEqual([all.has("2001:db8::1"), all.has("192.0.2.1"), all.has("::ffff:192.0.2.1")], [true, false, false]);
  });

  for (const entry of [
    "",
    "proxy.example.com",
    "10.0.0.0/33",
    "fd00::/129",
    "10.0.0",
    "010.0.0.1",
    "10.0.0.1:80",
    "10.0.0.0/",
  ]) {
    test(`can't be "${entry}"`, () => {
      assert.throws(() => new TrustedProxies([entry]), { name: "RangeError", message: /nor a CIDR range/ });
    });
  }

  test("can't be IPv4 addresses written as IPv6", () => {
    assert.throws(() => new TrustedProxies(["::ffff:10.0.0.0/104"]), /IPv4 address written as IPv6/);
  });
});

describe("the client's address", () => {
  const proxies = new TrustedProxies(["10.0.0.0/8", "fd00::/8"]);
  const rows = [
    { name: "is the one that the proxy reports", reported: "203.0.113.9", client: "203.0.113.9" },
    { name: "is the last one that is not a proxy", reported: "1.1.1.1, 203.0.113.9, 10.0.0.2", client: "203.0.113.9" },
    { name: "is not one that the client made up", reported: "10.0.0.3,1.1.1.1,203.0.113.9", client: "203.0.113.9" },
    { name: "is the first proxy if there are only proxies", reported: "10.0.0.4, 10.0.0.3", client: "10.0.0.4" },
    { name: "is the proxy's own without the header", reported: undefined, client: "10.0.0.1" },
    { name: "may have a port", reported: "203.0.113.9:4711", client: "203.0.113.9" },
    { name: "may be IPv6", reported: "2001:db8::9", client: "2001:db8::9" },
    { name: "may be IPv6 in brackets", reported: "[2001:db8::9]", client: "2001:db8::9" },
    { name: "may be IPv6 with a port", reported: "[2001:db8::9]:4711, [fd00::1]:80", client: "2001:db8::9" },
    { name: "may be IPv4 mapped to IPv6", reported: "::ffff:203.0.113.9, ::ffff:a00:5", client: "203.0.113.9" },
    {
      name: "is the entry to the right of an invalid entry",
      reported: "203.0.113.9, unknown, 10.0.0.5",
      client: "10.0.0.5",
    },
    {
      name: "is the proxy's own if the whole header is invalid",
      reported: "203.0.113.9 \u0000<script>",
      client: "10.0.0.1",
    },
    { name: "may be surrounded by empty entries", reported: ", 203.0.113.9, ,", client: "203.0.113.9" },
  ];
  for (const { name, reported, client } of rows) {
    test(name, () => assert.equal(proxies.clientOf("10.0.0.1", reported), client));
  }

  test("is the connection's address if that is not a trusted proxy", () => {
    assert.equal(proxies.clientOf("203.0.113.1", "1.1.1.1"), "203.0.113.1");
    assert.equal(proxies.clientOf("", "1.1.1.1"), "");
  });
});
