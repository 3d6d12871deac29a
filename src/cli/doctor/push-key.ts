/**
 * Reads the push key file as a node does.
 * @module
 */
import { openPush } from "../../node/push.ts";
import type { NodeOptions } from "../../node.ts";
import { type Finding, problemOf } from "./finding.ts";

export async function checkPushKey({ push }: NodeOptions): Promise<Finding[]> {
  if (push === undefined) return [];
  try {
    const [first, ...others] = (await openPush(push)).keys.fingerprints;
    const opening = others.length === 0 ? "" : `. The file also has ${others.join(", ")}`;
    return [{ check: "push-key", status: "ok", message: `The push key with the fingerprint ${first} seals${opening}` }];
  } catch (error) {
    return [problemOf("push-key", error)];
  }
}
