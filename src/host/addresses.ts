import * as os from "node:os";

export interface MachineAddress {
  readonly address: string;
  readonly family: "IPv4" | "IPv6";
  /** Whether it is a loopback or link-local address. */
  readonly isInternal: boolean;
}

export function machineAddresses(): readonly MachineAddress[] {
  return Object.values(os.networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .map(({ address, family, internal }) => ({
      address,
      family: family === "IPv6" ? "IPv6" : "IPv4",
      isInternal: internal || address.startsWith("fe80:"),
    }));
}
