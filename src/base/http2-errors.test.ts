import assert from "node:assert/strict";
import { test } from "node:test";
import { notConnected, type TlsProblem, tlsProblem } from "./http2-errors.ts";

/** The error codes of Bun, Deno and Node. */
const problems: Readonly<Record<string, TlsProblem | undefined>> = {
  CERT_HAS_EXPIRED: "expired",
  CERT_NOT_YET_VALID: "not valid yet",
  INVALID_PURPOSE: "not for servers",
  ERR_TLS_CERT_ALTNAME_INVALID: "other host",
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: "untrusted",
  SELF_SIGNED_CERT_IN_CHAIN: "untrusted",
  ERR_SSL_TLSV1_ALERT_CERTIFICATE_REQUIRED: "client has none",
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED: "client has none",
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED: "client expired",
  ERR_SSL_SSLV3_ALERT_BAD_CERTIFICATE: "client rejected",
  ERR_SSL_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE: "client rejected",
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA: "client rejected",
  ERR_SSL_TLSV1_ALERT_PROTOCOL_VERSION: "no agreement",
  ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL: "no HTTP/2",
  ERR_SSL_WRONG_VERSION_NUMBER: "server has none",
  ECONNREFUSED: undefined,
};
for (const [code, problem] of Object.entries(problems))
  test(`${code} means: ${problem ?? "no problem with TLS"}`, () => {
    const cause = Object.assign(new Error("it failed"), { code });
    assert.equal(tlsProblem(new Error("it failed", { cause })), problem);
    assert.match(notConnected("https://a:1", cause).message, /^https:\/\/a:1 [a-z]/);
  });
