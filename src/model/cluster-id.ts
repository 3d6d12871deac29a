/**
 * The id of a cluster: a version 7 UUID (RFC 9562, section 5.7), as 32 hexadecimal digits. It starts with its creation
 * time, so all nodes that bootstrap the cluster derive the same time from it.
 * @module
 */

/** @param bytes 16 random bytes. */
export function newClusterId(nowMicros: number, bytes: Uint8Array): string {
  const digits = [...bytes.subarray(0, 16)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const time = Math.floor(nowMicros / 1000)
    .toString(16)
    .padStart(timeDigits, "0");
  const variant = ((Number.parseInt(digits.charAt(16), 16) & 0b11) | 0b1000).toString(16);
  return `${time}7${digits.slice(13, 16)}${variant}${digits.slice(17)}`;
}

/** The creation time in microseconds since 1970, with millisecond precision. */
export function clusterTimeMicros(clusterId: string): number {
  return Number.parseInt(clusterId.slice(0, timeDigits), 16) * 1000;
}

/** False if either id is empty, as that of a node without a cluster. */
export function isOlderCluster(clusterId: string, than: string): boolean {
  return clusterId !== "" && than !== "" && clusterTimeMicros(clusterId) < clusterTimeMicros(than);
}

const timeDigits = 12;
