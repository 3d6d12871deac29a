/** Tells the holders of credentials apart. Certificates with a role and no name differ only in their serial numbers. */
export function holderOf({ name, serialNumber }: { readonly name: string; readonly serialNumber?: string }): string {
  return name === "cert:" && serialNumber !== undefined ? `serial:${serialNumber}` : name;
}
