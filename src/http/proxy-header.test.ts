import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { parseProxyHeader } from "./proxy-header.ts";

const text = (line: string) => Buffer.from(line, "latin1");

/** A header of version 2. The arguments are in hexadecimal. */
function binary(commandAndFamily: string, rest: string, lengthBytes = rest.length / 2): Buffer {
  const length = lengthBytes.toString(16).padStart(4, "0");
  return Buffer.from(`0d0a0d0a000d0a515549540a${commandAndFamily}${length}${rest}`, "hex");
}

const ports = "d43101bb";
const ipv4 = `c0000207c6336401${ports}`;
const ipv6 = (source: string) => `${source}${"00".repeat(15)}01${ports}`;

describe("parseProxyHeader()", () => {
  for (const [name, header, clientAddress] of [
    ["text with IPv4", text("PROXY TCP4 192.0.2.7 198.51.100.1 54321 443\r\n"), "192.0.2.7"],
    ["text with IPv6", text("PROXY TCP6 2001:0DB8:0:0::7 ::1 54321 443\r\n"), "2001:db8::7"],
    ["text with IPv4 as IPv6", text("PROXY TCP6 ::ffff:192.0.2.7 ::1 54321 443\r\n"), "192.0.2.7"],
    ["text without a client", text("PROXY UNKNOWN\r\n"), undefined],
    ["bytes with IPv4", binary("2111", ipv4), "192.0.2.7"],
    ["bytes with an extension", binary("2111", `${ipv4}0100026832`), "192.0.2.7"],
    ["bytes with IPv6", binary("2121", ipv6(`20010db8${"00".repeat(11)}07`)), "2001:db8::7"],
    ["bytes with IPv4 as IPv6", binary("2121", ipv6(`${"00".repeat(10)}ffffc0000207`)), "192.0.2.7"],
    ["bytes of a health check", binary("2011", ipv4), undefined],
    ["bytes without an address family", binary("2100", ""), undefined],
  ] as const) {
    test(`reads ${name}, once it is complete`, () => {
      const complete = { kind: "complete", lengthBytes: header.length, clientAddress };
      assert.deepEqual(parseProxyHeader(header), complete);
      assert.deepEqual(parseProxyHeader(Buffer.concat([header, text("GET / HTTP/1.1\r\n")])), complete);
      for (let end = 0; end < header.length; end++) {
        assert.deepEqual(parseProxyHeader(header.subarray(0, end)), { kind: "incomplete" });
      }
    });
  }

  test("finds none in requests and handshakes", () => {
    for (const head of ["GET /", "PRI * HTTP/2.0", "PROPFIND /", "\r\nGET /", "\x16\x03"]) {
      assert.deepEqual(parseProxyHeader(text(head)), { kind: "absent" });
    }
  });

  test("doesn't throw on an address that Bun's URL parser rejects, although it is valid", () => {
    assert.notEqual(parseProxyHeader(text("PROXY TCP6 a:255:10::1:1.2.3.4 ::1 1 2\r\n")).kind, "incomplete");
  });

  test("rejects invalid and oversized headers", () => {
    for (const header of [
      text("PROXY TCP4 ::1 ::1 1 2\r\n"),
      text("PROXY TCP4 192.0.2.256 192.0.2.1 1 2\r\n"),
      text("PROXY TCP6 fe80::1%eth0 ::1 1 2\r\n"),
      text("PROXY TCP4 192.0.2.7\r\n"),
      text("PROXY \r\n"),
      text(`PROXY UNKNOWN ${"x".repeat(93)}`),
      binary("3111", ipv4),
      binary("2211", ipv4),
      binary("2141", ipv4),
      binary("2121", ipv4),
      binary("2111", ipv4, 5000),
    ]) {
      assert.equal(parseProxyHeader(header).kind, "invalid", header.toString("hex"));
    }
  });
});
