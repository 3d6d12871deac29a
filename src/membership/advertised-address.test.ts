import assert from "node:assert/strict";
import { test } from "node:test";
import type { MachineAddress } from "../host/addresses.ts";
import { advertisedAddress } from "./advertised-address.ts";

const machine: readonly MachineAddress[] = [
  { address: "127.0.0.1", family: "IPv4", isInternal: true },
  { address: "::1", family: "IPv6", isInternal: true },
  { address: "10.0.0.5", family: "IPv4", isInternal: false },
  { address: "fd77::5", family: "IPv6", isInternal: false },
];
const cases = [
  { listens: "10.0.0.7", on: machine, advertises: "10.0.0.7:1" },
  { listens: "127.0.0.1", on: machine, advertises: "127.0.0.1:1" },
  { listens: "node.internal", on: machine, advertises: "node.internal:1" },
  { listens: "fd77::7", on: machine, advertises: "[fd77::7]:1" },
  { listens: "0.0.0.0", on: machine, advertises: "10.0.0.5:1" },
  { listens: "::", on: machine, advertises: "[fd77::5]:1" },
  { listens: "::", on: machine.slice(0, 3), advertises: "10.0.0.5:1" },
  { listens: "0.0.0.0", on: machine.slice(0, 2), advertises: "127.0.0.1:1" },
  { listens: "0.0.0.0", on: [...machine.slice(0, 2), ...machine.slice(3)], advertises: "127.0.0.1:1" },
  { listens: "::", on: machine.slice(0, 2), advertises: "[::1]:1" },
];
for (const { listens, on, advertises } of cases) {
  test(`a port on ${listens} of a machine with ${on.map(({ address }) => address).join(", ")} advertises ${advertises}`, () => {
    assert.equal(advertisedAddress(listens, 1, on), advertises);
  });
}
