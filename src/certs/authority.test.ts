import assert from "node:assert/strict";
import { test } from "node:test";
import {
  createAuthority,
  issueCertificate,
  openAuthority,
  type PemPair,
  renewCertificate,
  type Terms,
} from "./authority.ts";
import { CertificateError } from "./certificate-error.ts";
import { factsOf, readCertificates } from "./certificate-facts.ts";

const dayMs = 86_400_000;
const nowMs = Date.UTC(2030, 0, 1);

function terms(days: number, options: { readonly nowMs?: number; readonly serial?: readonly number[] } = {}): Terms {
  const serialNumber = Uint8Array.from(options.serial ?? Array.from({ length: 16 }, (_, at) => at + 1));
  return { nowMs: options.nowMs ?? nowMs, lifetimeMs: days * dayMs, serialNumber };
}

const certificatesIn = (...pairs: readonly PemPair[]) =>
  readCertificates(new TextEncoder().encode(pairs.map(({ certificate }) => certificate).join(""))).certificates;

function factsIn(pair: PemPair) {
  const [certificate] = certificatesIn(pair);
  assert.ok(certificate);
  return factsOf(certificate);
}

const client = { kind: "client", name: "ana", roles: ["writer"] } as const;

test("a certificate expires no later than its authority", async () => {
  const pair = await createAuthority(terms(30));
  const authority = await openAuthority(certificatesIn(pair), pair.key);
  const endOf = async (days: number) =>
    factsIn(await issueCertificate(authority, client, terms(days))).notAfter.getTime();
  assert.equal(await endOf(10), nowMs + 10 * dayMs);
  assert.equal(await endOf(31), nowMs + 30 * dayMs);
});

test("an expired authority issues and renews nothing", async () => {
  const pair = await createAuthority(terms(30));
  const authority = await openAuthority(certificatesIn(pair), pair.key);
  const [old] = certificatesIn(await issueCertificate(authority, client, terms(10)));
  assert.ok(old);
  const late = terms(10, { nowMs: nowMs + 30 * dayMs });
  for (const issue of [() => issueCertificate(authority, client, late), () => renewCertificate(authority, old, late)]) {
    await assert.rejects(
      issue,
      (error) => error instanceof CertificateError && /expired on 2030-01-31/.test(error.message),
    );
  }
});

test("the key is matched with its certificate among several authorities", async () => {
  const one = await createAuthority(terms(30, { serial: Array(16).fill(1) }));
  const other = await createAuthority(terms(30, { serial: Array(16).fill(2) }));
  const authority = await openAuthority(certificatesIn(one, other), other.key);
  assert.equal(authority.certificate.subject, "CN=tailrace authority 02020202");
  await assert.rejects(openAuthority(certificatesIn(one), other.key), /belongs to none of its certificates/);
});

test("a certificate that may not sign is not an authority", async () => {
  const pair = await createAuthority(terms(30));
  const issued = await issueCertificate(await openAuthority(certificatesIn(pair), pair.key), client, terms(10));
  await assert.rejects(openAuthority(certificatesIn(issued), issued.key), /no CA certificate/);
});

test("serial numbers are positive, whatever their first byte is", async () => {
  for (const first of [0x00, 0x7f, 0x80, 0xff]) {
    const serial = [first, ...Array(15).fill(0xab)];
    const [certificate] = certificatesIn(await createAuthority(terms(1, { serial })));
    assert.ok(certificate);
    // The first integer after the version, in DER: tag, length, and a first byte below 0x80.
    const der = Buffer.from(certificate.rawData).toString("hex");
    const [, length = "", begin = ""] = /^3082....3082....a003020102(02..)(..)/.exec(der) ?? [];
    assert.equal(length, first < 0x80 ? "0210" : "0211");
    assert.ok(Number.parseInt(begin, 16) < 0x80, der);
  }
});
