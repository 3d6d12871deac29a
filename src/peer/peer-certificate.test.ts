import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { ClientCertificate, Exchange } from "../http/exchange.ts";
import { forwardedHeader } from "../protocol/forwarded-headers.ts";
import { checkSender } from "./peer-call.ts";
import { whyNoPeer } from "./peer-certificate.ts";

const certificateOf = (...alternativeNames: string[]): ClientCertificate => ({
  commonName: "n1",
  alternativeNames,
  serialNumber: "01",
  signers: [],
  expiresMs: 0,
  problem: undefined,
});

const requestWith = (certificate: ClientCertificate | undefined, sender?: string) =>
  ({ certificate, header: (name: string) => (name === forwardedHeader ? sender : undefined) }) as Exchange;

describe("a request to the peer port is accepted as a node's", () => {
  const peer = certificateOf("DNS:n1.example", "URI:tailrace://node/n1");
  const cases = [
    { name: "with its certificate", request: requestWith(peer), why: undefined },
    {
      name: "with its certificate, when it forwards a client's request",
      request: requestWith(peer, "n1"),
      why: undefined,
    },
    {
      name: "with a wildcard certificate",
      request: requestWith(certificateOf("URI:tailrace://node/*"), "n2"),
      why: undefined,
    },
    { name: "but not with another node's name", request: requestWith(peer, "n2"), why: /n1 is not valid for n2/ },
    { name: "but not without a certificate", request: requestWith(undefined), why: /no certificate/ },
    {
      name: "but not with a client certificate",
      request: requestWith(certificateOf("URI:tailrace://role/admin")),
      why: /not a node certificate/,
    },
    {
      name: "but not with a certificate for two nodes",
      request: requestWith(certificateOf("URI:tailrace://node/n1", "URI:tailrace://node/n2")),
      why: /not a node certificate/,
    },
    {
      name: "but not with a certificate from another authority",
      request: requestWith({ ...peer, problem: "UNABLE_TO_VERIFY_LEAF_SIGNATURE" }),
      why: /not trusted \(\w+\)\. Append any intermediate certificates/,
    },
    {
      name: "but not with a blocked certificate",
      request: requestWith({ ...peer, serialNumber: "02" }),
      why: /blocks/,
    },
  ];
  for (const { name, request, why } of cases) {
    test(name, () => {
      const found = whyNoPeer(request, true, (serialNumber) => serialNumber === "02");
      if (why === undefined) assert.equal(found, undefined);
      else assert.match(found ?? "", why);
    });
  }

  test("without a certificate while TLS is optional", () => {
    assert.equal(
      whyNoPeer(requestWith(undefined), false, () => false),
      undefined,
    );
  });
});

test("a node may send only under the node id in its certificate", () => {
  const denied: Error[] = [];
  const call = { isRead: true, node: "n1", onProtocolError() {}, denied: (failure: Error) => denied.push(failure) };
  checkSender(call, "n1");
  assert.throws(() => checkSender(call, "n2"), /n1 is not valid for node n2/);
  assert.equal(denied.length, 1);
  checkSender({ ...call, node: undefined }, "n2");
  checkSender({ ...call, node: "*" }, "n2");
});
