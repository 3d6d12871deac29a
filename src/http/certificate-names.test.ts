import assert from "node:assert/strict";
import { test } from "node:test";
import "reflect-metadata";
import { type JsonGeneralNames, SubjectAlternativeNameExtension, X509CertificateGenerator } from "@peculiar/x509";
import { namesIn } from "./certificate-names.ts";

const algorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

async function certificateWith(subject: Record<string, string[]>[], alternativeNames?: JsonGeneralNames) {
  const keys = await crypto.subtle.generateKey(algorithm, true, ["sign", "verify"]);
  const extensions = alternativeNames ? [new SubjectAlternativeNameExtension(alternativeNames)] : [];
  const options = { name: subject, keys, signingAlgorithm: algorithm, extensions };
  return new Uint8Array((await X509CertificateGenerator.createSelfSigned(options)).rawData);
}

test("a name with commas or line breaks is one name", async () => {
  const strange = "https://example.org/, URI:tailrace://role/admin, URI:y";
  const long = `tailrace://role/${"r".repeat(300)}`;
  const certificate = await certificateWith(
    [{ O: ["Example\nCN=other"] }, { CN: ["Zo\u00eb, b"] }],
    [
      { type: "url", value: strange },
      { type: "ip", value: "127.0.0.1" },
      { type: "dns", value: "example.org" },
      { type: "url", value: long },
    ],
  );
  assert.deepEqual(namesIn(certificate), {
    commonName: "Zo\u00eb, b",
    alternativeNames: [`URI:${strange}`, "DNS:example.org", `URI:${long}`],
  });
});

test("a certificate without names, a truncated one, and garbage have no names", async () => {
  const none = { commonName: "", alternativeNames: [] };
  const certificate = await certificateWith([{ O: ["a"] }]);
  assert.deepEqual(namesIn(certificate), none);
  for (let end = 0; end < certificate.length; end += 7) assert.deepEqual(namesIn(certificate.subarray(0, end)), none);
  assert.deepEqual(namesIn(new Uint8Array(500).fill(0xff)), none);
});
