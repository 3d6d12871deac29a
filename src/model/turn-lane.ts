/** A client has a quantum and a share in each lane, so that its bulk work delays neither its other calls nor its probes. */
export type Lane = "calls" | "bulk" | "probes";

const smallMaxBytes = 16 << 10;

/** The lane for a step that processes `bytes`. */
export function laneOf(bytes: number): Lane {
  return bytes > smallMaxBytes ? "bulk" : "calls";
}
