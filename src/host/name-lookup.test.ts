import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { unless } from "../../test/support/skip.ts";
import {
  findAddresses,
  lookupToConnect,
  NameNotFoundError,
  resolveHost,
  resolveHostWithoutRuntime,
} from "./name-lookup.ts";

const hosts = `
127.0.0.1 localhost  # the machine itself
::1   localhost ip6-localhost
10.0.0.7\tNode-7.example node-7
fe80::1%eth0 link
not-an-address broken
`;

interface Case {
  readonly name: string;
  readonly host: string;
  readonly resolvConf?: string;
  /** Records of the name servers. A name without addresses gets no answer. */
  readonly names?: Readonly<Record<string, readonly string[]>>;
  readonly runtime?: readonly string[];
  readonly found: readonly string[] | "ENOTFOUND" | "EAI_AGAIN";
  readonly asked?: readonly string[];
}

const search = "nameserver 10.0.0.1\nsearch ns.svc.cluster.local. internal\noptions ndots:2 timeout:1\n";

describe("a host name is resolved", () => {
  const cases: readonly Case[] = [
    { name: "in /etc/hosts, to all its addresses", host: "localhost", found: ["127.0.0.1", "::1"] },
    { name: "in /etc/hosts by another spelling", host: "node-7.EXAMPLE.", found: ["10.0.0.7"] },
    { name: "in /etc/hosts with its interface", host: "link", found: ["fe80::1%eth0"] },
    { name: "if it is another name for the machine itself", host: "a.localhost", found: ["127.0.0.1", "::1"] },
    {
      name: "as it is, if it has dots",
      host: "a.example",
      names: { "a.example": ["10.0.0.2"] },
      found: ["10.0.0.2"],
      asked: ["a.example"],
    },
    {
      name: "in a search domain",
      host: "node-0",
      resolvConf: search,
      names: { "node-0.internal": ["fd00::1"] },
      found: ["fd00::1"],
      asked: ["node-0.ns.svc.cluster.local", "node-0.internal"],
    },
    {
      name: "in search domains first, if it has few dots",
      host: "a.b",
      resolvConf: search,
      names: { "a.b": ["10.0.0.3"] },
      found: ["10.0.0.3"],
      asked: ["a.b.ns.svc.cluster.local", "a.b.internal", "a.b"],
    },
    {
      name: "without search domains, if it ends with a dot",
      host: "a.",
      resolvConf: search,
      names: { a: ["10.0.0.4"] },
      found: ["10.0.0.4"],
      asked: ["a"],
    },
    {
      name: "by the runtime, as the last resort",
      host: "printer.local",
      runtime: ["10.0.0.5"],
      found: ["10.0.0.5"],
    },
  ];
  const missing: readonly Case[] = [
    { name: "but not if no source has it", host: "broken", found: "ENOTFOUND", asked: ["broken"] },
    {
      name: "but not if no name server answers, and then no other search domain is tried",
      host: "node-0",
      resolvConf: search,
      names: { "node-0.ns.svc.cluster.local": [] },
      found: "EAI_AGAIN",
      asked: ["node-0.ns.svc.cluster.local"],
    },
  ];
  for (const { name, host, resolvConf = "", names = {}, runtime = [], found, asked } of [...cases, ...missing]) {
    test(name, async () => {
      const queries: string[] = [];
      const query = async (full: string) => {
        queries.push(full);
        const addresses = names[full];
        if (!addresses) throw new NameNotFoundError(full, "ENOTFOUND");
        if (addresses.length === 0) throw new NameNotFoundError(full, "EAI_AGAIN");
        return addresses;
      };
      const result = findAddresses(host, { hosts, resolvConf, query, ask: async () => runtime });
      if (typeof found === "string") await assert.rejects(result, { code: found });
      else assert.deepEqual(await result, found);
      if (asked) assert.deepEqual(queries, asked);
    });
  }

  test("an address resolves to itself, and localhost always resolves", async () => {
    for (const address of ["10.1.2.3", "fd00::1", "fe80::1%eth0"])
      assert.deepEqual(await resolveHost(address), [address]);
    assert.ok((await resolveHost("localhost")).includes("127.0.0.1"));
  });

  test("in the form that a socket requests", async () => {
    const ask = (options: { all?: boolean; family?: number }) =>
      new Promise((resolve) => lookupToConnect("localhost", options, (...answer) => resolve(answer)));
    assert.deepEqual(await ask({ family: 4 }), [null, "127.0.0.1", 4]);
    assert.deepEqual(await ask({ family: 4, all: true }), [null, [{ address: "127.0.0.1", family: 4 }]]);
  });
});

const isLinux = unless(process.platform === "linux", "other C libraries read this name differently");

test("a name that a user has chosen is never passed to the runtime's lookup", isLinux, async () => {
  // The label is too long to be sent to a name server, but the C library reads it as an octal number.
  const name = `${"0".repeat(70)}177.0.0.1`;
  assert.deepEqual(await resolveHost(name), ["127.0.0.1"]);
  await assert.rejects(resolveHostWithoutRuntime(name), NameNotFoundError);
});
