/**
 * Reads the push key file as a node does.
 * @module
 */
import { isNeedlesslyReadable } from "../../host/tls-files.ts";
import { systemNodeHost } from "../../node/host.ts";
import { openPush } from "../../node/push.ts";
import type { NodeOptions } from "../../node.ts";
import { type Finding, problemOf } from "./finding.ts";

export async function checkPushKey({ push }: NodeOptions): Promise<Finding[]> {
  if (push === undefined) return [];
  try {
    const [first, ...others] = (await openPush(push, systemNodeHost)).keys.fingerprints;
    const opening = others.length === 0 ? "" : `. The file also has ${others.join(", ")}`;
    const message = `The push key has the fingerprint ${first}${opening}`;
    const valid: Finding = { check: "push-key", status: "ok", message };
    if (!(await isNeedlesslyReadable(push.keyFile))) return [valid];
    const exposed = `Every user of this machine can read ${push.keyFile}`;
    return [valid, { check: "push-key", status: "warning", message: exposed, hint: "Change its mode to 600" }];
  } catch (error) {
    return [problemOf("push-key", error)];
  }
}
