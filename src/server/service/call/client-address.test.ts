import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { networkOf } from "./client-address.ts";

describe("networkOf()", () => {
  for (const [address, network] of [
    ["192.0.2.7", "192.0.2.7"],
    ["::ffff:192.0.2.7", "192.0.2.7"],
    ["2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"],
    ["2001:0DB8:0001:0002:ffff::9", "2001:db8:1:2::/64"],
    ["2001:db8::9", "2001:db8:0:0::/64"],
    ["fdaa:0:18:a7b:d6b:0:ebe9:2", "fdaa:0:18:a7b:d6b:0:ebe9:2"],
    ["FDAA:0000:18:a7b::3", "fdaa:0:18:a7b:0:0:0:3"],
    ["fc00::1", "fc00:0:0:0:0:0:0:1"],
    ["fd::1", "fd:0:0:0::/64"],
    ["64:ff9b::c000:207", "64:ff9b:0:0:0:0:c000:207"],
    ["fe80::1%eth0", "fe80:0:0:0::/64"],
    ["::1", "0:0:0:0::/64"],
    ["", ""],
  ] as const) {
    test(`of "${address}" is "${network}"`, () => assert.equal(networkOf(address), network));
  }
});
