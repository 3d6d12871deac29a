import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../../base/assert.ts";
import { readIpAddress, readIpRange } from "../../base/ip-address.ts";
import { judgeAddress, type Verdict } from "./guard.ts";

const everything = "0.0.0.0/0 ::/0";
const words = (text: string) => text.split(/\s+/).filter((word) => word !== "");

function assertVerdict(expected: Verdict, addresses: string, { allowed = "", nodes = "", isTls = true } = {}): void {
  const rules = { allowed: words(allowed).map(readIpRange), nodes: words(nodes).map(readIpRange), isTls };
  for (const address of words(addresses)) {
    assert.equal(judgeAddress(present(readIpAddress(address), address), rules), expected, address);
  }
}

test("public addresses pass, up to the edges of the private ranges", () => {
  assertVerdict("passed", "1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 126.255.255.255 128.0.0.0");
  assertVerdict("passed", "169.253.255.255 169.255.0.0 172.15.255.255 172.32.0.0 198.20.0.0 223.255.255.255");
  assertVerdict("passed", "2001:200::1 2003::1 2606:4700::1111 2a00:1450::5");
});

test("private, reserved and documentation addresses pass only if they are allowed", () => {
  const addresses = `10.0.0.0 10.255.255.255 172.16.0.0 172.31.255.255 192.168.0.1 100.64.0.0 100.127.255.255 127.0.0.1
    127.255.255.254 192.0.0.8 192.0.2.1 198.51.100.1 203.0.113.1 198.19.255.255 192.88.99.1 240.0.0.1
    ::1 fc00::1 fdaa::3 fec0::1 100::1 1fff::1 4000::1 5f00::1 2001:db8::1 3fff::1 2001:2::1`;
  assertVerdict("private", addresses);
  assertVerdict("passed", addresses, { allowed: everything });
});

test("an allowed range covers only its own addresses, of its own family", () => {
  assertVerdict("passed", "10.1.0.0 10.1.127.255 fd00::1", { allowed: "10.1.0.0/17 fd00::1" });
  assertVerdict("private", "10.0.255.255 10.1.128.0 fd00::2", { allowed: "10.1.0.0/17 fd00::1" });
  assertVerdict("private", "10.0.0.1 ::ffff:10.0.0.1", { allowed: "::/0" });
});

test("the guard checks bytes: no IPv6 form of an IPv4 address is public", () => {
  assertVerdict("private", "::ffff:127.0.0.1 ::ffff:7f00:1 0:0:0:0:0:FFFF:7F00:0001 ::127.0.0.1 ::ffff:0:10.0.0.1");
  assertVerdict("private", "64:ff9b::10.0.0.1 64:ff9b:1::a00:1 2002:7f00:1:: 2001:0:808:808::80ff:fffe");
  assertVerdict("private", "::ffff:8.8.8.8 64:ff9b::8.8.8.8 2002:808:808:: 2001:0:808:808::f7f7:f7f7");
});

test("an allowed tunnel leads only to IPv4 addresses that pass", () => {
  const allowed = "64:ff9b::/96 2002::/16 2001::/32";
  assertVerdict("passed", "64:ff9b::8.8.8.8 2002:808:808:: 2001:0:808:808::f7f7:f7f7", { allowed });
  assertVerdict("private", "64:ff9b::10.0.0.1 2002:7f00:1:: 2001:0:808:808::80ff:fffe", { allowed });
  assertVerdict("withoutTls", "64:ff9b::8.8.8.8", { allowed, isTls: false });
});

test("link-local, metadata and multicast addresses are rejected even if everything is allowed", () => {
  const rules = { allowed: everything };
  assertVerdict("linkLocal", "169.254.169.254 169.254.0.0 169.254.255.255 fe80::1 febf::1", rules);
  assertVerdict("linkLocal", "::ffff:169.254.169.254 64:ff9b::a9fe:a9fe 2002:a9fe:a9fe:: ::169.254.169.254", rules);
  assertVerdict("metadata", "100.100.100.200 168.63.129.16 192.0.0.192 ::ffff:168.63.129.16", rules);
  assertVerdict("metadata", "fd00:ec2::254 fd00:ec2::23 fd20:ce::254 fd00:c1::a9fe:a9fe fd00:42::42", rules);
  assertVerdict("notUnicast", "0.0.0.0 0.1.2.3 :: ::ffff:0.0.0.0 224.0.0.1 255.255.255.255 ff02::1", rules);
});

test("the address of a node is rejected even if it is public or allowed", () => {
  const rules = { allowed: everything, nodes: "8.8.8.8 10.0.0.1" };
  assertVerdict("node", "8.8.8.8 10.0.0.1 ::ffff:10.0.0.1 64:ff9b::10.0.0.1", rules);
  assertVerdict("passed", "10.0.0.2", rules);
});

test("plain HTTP goes only to allowed addresses", () => {
  assertVerdict("withoutTls", "8.8.4.4 2606:4700::1111", { allowed: "8.8.8.8 10.0.0.0/8", isTls: false });
  assertVerdict("passed", "8.8.8.8 10.0.0.1", { allowed: "8.8.8.8 10.0.0.0/8", isTls: false });
});
