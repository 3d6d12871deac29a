/** The subject name that the access policy uses for a certificate, for each combination of names in it. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonGeneralNames } from "@peculiar/x509";
import type { Policy } from "../../../src/access/policy.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { ask, Credentials, type SecuredNode, startSecuredNode } from "../support/secured-node.ts";

const uri = { type: "url", value: "spiffe://example.org/billing" } as const;
const host = { type: "dns", value: "billing.example.org" } as const;
const role = { type: "url", value: "tailrace://role/writer" } as const;

const cases: { title: string; subject: string; names: JsonGeneralNames; covered: readonly string[] }[] = [
  { title: "a common name", subject: "CN=a.example.com", names: [uri], covered: ["cert:a.example.com"] },
  { title: "a wildcard", subject: "CN=*.example.com", names: [host], covered: ["cert:[*].example.com"] },
  { title: "a URI alone", subject: "", names: [host, role, uri], covered: [`cert:URI:${uri.value}`] },
  { title: "a host name alone", subject: "O=Example", names: [host], covered: [`cert:DNS:${host.value}`] },
  {
    title: "another certificate's URI as its common name",
    subject: `CN=URI:${uri.value}`,
    names: [host],
    covered: [`cert:DNS:${host.value}`],
  },
  { title: "no name", subject: "", names: [role], covered: [] },
];

/** Each subject may read a stream of its own. */
const subjects = [...new Set(cases.flatMap(({ covered }) => covered))];
const streamOf = (subject: string) => `s${subjects.indexOf(subject)}`;
const policy: Policy = {
  roles: new Map(),
  rules: subjects.map((subject) => ({ subject, allow: ["read"], streams: [streamOf(subject)] })),
};

let known: Credentials;
let node: SecuredNode;
before(async () => {
  known = await Credentials.create(temporaryFolder());
  node = await startSecuredNode(known, policy);
  for (const subject of subjects) await node.streams.getForAppend(streamOf(subject));
});
after(() => node.close());

describe("a certificate with", () => {
  for (const { title, subject, names, covered } of cases) {
    test(title, async () => {
      const { certificate: cert, key } = await known.authority.clientWith(subject, names);
      const credential = { tls: { ...known.none.tls, cert, key }, headers: {} };
      const { status, body } = await ask(node.url, { method: "GET", path: "/v1/streams" }, credential);
      const { streams } = JSON.parse(body);
      const seen = streams.map(({ name }: { name: string }) => name);
      assert.deepEqual([status, seen], [200, covered.map(streamOf)]);
    });
  }
});
