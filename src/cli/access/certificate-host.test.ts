import assert from "node:assert/strict";
import { test } from "node:test";
import { readHost } from "./certificate-host.ts";

const hosts = [
  { text: "localhost", host: { type: "dns", value: "localhost" } },
  { text: "Log.Example.com.", host: { type: "dns", value: "log.example.com" } },
  { text: "*.example.com", host: { type: "dns", value: "*.example.com" } },
  { text: "node_1", host: { type: "dns", value: "node_1" } },
  { text: "bücher.example", host: { type: "dns", value: "xn--bcher-kva.example" } },
  { text: "10.0.0.1", host: { type: "ip", value: "10.0.0.1" } },
  { text: "fd00::1", host: { type: "ip", value: "fd00::1" } },
  { text: "[fd00::1]", host: { type: "ip", value: "fd00::1" } },
];
for (const { text, host } of hosts) {
  test(`${text} is a host`, () => assert.deepEqual(readHost(text), host));
}

const others = [
  "",
  ".",
  "a..b",
  "a b",
  "a,b",
  "log:8400",
  "https://log",
  "10.0.0.300",
  "10.0.0",
  "fe80::1%eth0",
  "a.*.b",
  "-a",
];
for (const text of [...others, "a".repeat(64), `${"a.".repeat(127)}ab`]) {
  test(`"${text.slice(0, 20)}" is not a host`, () => assert.equal(readHost(text), undefined));
}
