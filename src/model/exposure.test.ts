import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { type Exposure, exposuresOf, type Openness, type TlsUse } from "./exposure.ts";

interface Case {
  readonly name: string;
  readonly clients: TlsUse;
  readonly knowsCallers?: boolean;
  /** Absent if there is no policy. */
  readonly anonymousMay?: readonly string[];
  readonly peers?: TlsUse;
  readonly accepted?: Partial<Openness["accepted"]>;
  readonly expected: readonly Exposure[];
  readonly onLoopback?: readonly Exposure[];
}

const cases: readonly Case[] = [
  { name: "TLS and known callers", clients: "required", knowsCallers: true, peers: "required", expected: [] },
  {
    name: "neither TLS nor authentication",
    clients: "none",
    peers: "none",
    expected: ["clients_without_tls", "clients_without_authentication", "peers_without_certificates"],
  },
  {
    name: "a cluster that moves to TLS",
    clients: "optional",
    knowsCallers: true,
    peers: "optional",
    expected: ["clients_tls_optional", "peer_certificates_optional"],
  },
  {
    name: "TLS is off on purpose: the peer port still lacks authentication",
    clients: "none",
    peers: "none",
    accepted: { noTls: true },
    expected: ["clients_without_authentication", "peers_without_certificates"],
  },
  {
    name: "authentication is off on purpose: the peer port still lacks TLS",
    clients: "optional",
    peers: "optional",
    accepted: { noAuthentication: true },
    expected: ["clients_tls_optional", "peer_certificates_optional"],
  },
  {
    name: "a policy that lets anonymous callers administer",
    clients: "required",
    knowsCallers: true,
    anonymousMay: ["delete", "administer"],
    expected: ["anonymous_administrators"],
    onLoopback: ["anonymous_administrators"],
  },
  {
    name: "a policy that lets anonymous callers administer a node that doesn't authenticate callers",
    clients: "required",
    anonymousMay: ["administer"],
    expected: ["anonymous_administrators"],
  },
  {
    name: "a policy that lets anonymous callers delete streams",
    clients: "required",
    knowsCallers: true,
    anonymousMay: ["read", "delete"],
    expected: ["anonymous_changes"],
    onLoopback: ["anonymous_changes"],
  },
  {
    name: "a policy that lets anonymous callers read and append",
    clients: "required",
    knowsCallers: true,
    anonymousMay: ["append", "read"],
    expected: [],
  },
  {
    name: "a policy that lets anonymous callers administer on purpose",
    clients: "required",
    knowsCallers: true,
    anonymousMay: ["administer"],
    accepted: { noAuthentication: true },
    expected: [],
  },
  {
    name: "TLS and authentication are both off on purpose",
    clients: "none",
    peers: "none",
    accepted: { noTls: true, noAuthentication: true },
    expected: [],
  },
];

describe("exposuresOf()", () => {
  for (const { name, clients, knowsCallers = false, anonymousMay, peers, accepted = {}, ...rest } of cases) {
    const { expected, onLoopback = [] } = rest;
    const of = (isReachable: boolean) =>
      exposuresOf({
        clients: { isReachable, tls: clients, knowsCallers, anonymousMay },
        peers: peers && { isReachable, tls: peers },
        accepted: { noTls: false, noAuthentication: false, ...accepted },
      });
    test(name, () => assert.deepEqual(of(true), expected));
    test(`${name}, on loopback`, () => assert.deepEqual(of(false), onLoopback));
  }
});
