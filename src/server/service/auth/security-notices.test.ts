import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { certificateNotice, certificatesOf, keySetNotice, type UsedCertificate } from "./security-notices.ts";

const dayMs = 86_400_000;
const nowMs = Date.parse("2030-06-01T12:00:00Z");

/** A certificate that is valid from some days before now to some days after it. */
function certificate(beganDays: number, leftDays: number, name: UsedCertificate["name"] = "tls_cert"): UsedCertificate {
  return { name, path: "a.crt", beginMs: nowMs - beganDays * dayMs, endMs: nowMs + leftDays * dayMs };
}

describe("certificateNotice()", () => {
  const cases: readonly [string, UsedCertificate, string | undefined][] = [
    ["a year old, 22 days left", certificate(343, 22), undefined],
    [
      "a year old, 21 days left",
      certificate(344, 21),
      "tls_cert_expires, warning: the certificate in a.crt (--tls-cert) expires at 2030-06-22T12:00Z",
    ],
    ["valid for ten days, 5 days left", certificate(5, 5), undefined],
    [
      "valid for ten days, 1.5 days left",
      certificate(8.5, 1.5, "peer_cert"),
      "peer_cert_expires, warning: the certificate in a.crt (--peer-cert) expires at 2030-06-03T00:00Z",
    ],
    [
      "expired",
      certificate(10, 0),
      "tls_cert_expired, problem: the certificate in a.crt (--tls-cert) expired at 2030-06-01T12:00Z: clients or peers reject it",
    ],
    [
      "an expired authority",
      certificate(10, -1, "client_ca"),
      "client_ca_expired, problem: the authority in a.crt (--client-ca) expired at 2030-05-31T12:00Z: " +
        "certificates that it issued are rejected",
    ],
    [
      "not valid yet",
      certificate(-1, 10),
      "tls_cert_not_yet_valid, problem: the certificate in a.crt (--tls-cert) is not valid before 2030-06-02T12:00Z: " +
        "clients or peers reject it",
    ],
  ];
  for (const [name, used, expected] of cases) {
    test(name, () => {
      const notice = certificateNotice(used, nowMs);
      assert.equal(notice && `${notice.kind}, ${notice.severity}: ${notice.what}`, expected);
    });
  }
});

describe("certificatesOf()", () => {
  const files = (...leftDays: readonly number[]) => ({
    clients: undefined,
    peers: {
      paths: { cert: "a.crt", key: "a.key", ca: "ca.crt" },
      validity: { beginMs: 0, endMs: nowMs },
      authorities: leftDays.map((days) => ({ beginMs: 0, endMs: nowMs + days * dayMs })),
    },
  });
  const cases: readonly [string, readonly number[], number][] = [
    ["the one that expires first", [9, 5, 7], 5],
    ["no expired one, while another is valid", [9, -5], 9],
    ["the last one to expire, if none is valid", [-5, -1, -7], -1],
  ];
  for (const [name, leftDays, expected] of cases) {
    test(`of several authorities, names ${name}`, () => {
      const [own, authority] = certificatesOf(files(...leftDays), nowMs);
      assert.equal(own?.name, "peer_cert");
      assert.deepEqual(authority, { name: "peer_ca", path: "ca.crt", beginMs: 0, endMs: nowMs + expected * dayMs });
    });
  }
});

describe("keySetNotice()", () => {
  const read = { source: "keys.json", failure: undefined, failures: 0, isUsable: true };
  const good = { ...read, keys: 1, ignored: [], hasPrivateKeys: false };
  const cases = [
    { name: "a set that was read", status: good, expected: undefined },
    { name: "the first read", status: { ...good, keys: 0, isUsable: false }, expected: undefined },
    {
      name: "a set that can't be read any more",
      status: { ...good, failure: "it is gone" },
      expected:
        "jwt_keys_unreadable, warning: the key set keys.json (--jwt-keys) can't be used: it is gone. " +
        "Until this is fixed, the earlier keys stay in use",
    },
    {
      name: "a set that was never read, or too long ago",
      status: { ...good, failure: "it is gone", isUsable: false },
      expected:
        "jwt_keys_unreadable, problem: the key set keys.json (--jwt-keys) can't be used: it is gone. " +
        "Until this is fixed, all tokens are rejected",
    },
    {
      name: "a set with a private key beside others",
      status: { ...good, ignored: ["key 2 of 2: it is a private key"], hasPrivateKeys: true },
      expected:
        "jwt_keys_private, warning: the key set keys.json (--jwt-keys) has private keys, so anyone who reads it can sign tokens",
    },
    {
      name: "a set without a useful key",
      status: { ...good, keys: 0, ignored: ["key 1 of 1: it is damaged"] },
      expected:
        "jwt_keys_missing, problem: the key set keys.json (--jwt-keys) has no key that can check tokens: " +
        "key 1 of 1: it is damaged",
    },
  ];
  for (const { name, status, expected } of cases) {
    test(name, () => {
      const notice = keySetNotice(status);
      assert.equal(notice && `${notice.kind}, ${notice.severity}: ${notice.what}`, expected);
    });
  }
});
