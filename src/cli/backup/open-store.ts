import { openStore as open } from "../../archive/open-store.ts";
import type { Store } from "../../archive/store.ts";
import { notice } from "../common/notice.ts";

/** @param place A path, or `s3://BUCKET/PREFIX`. */
export function openStore(place: string): Store {
  return open(place, { usedBy: "command", notify: notice });
}
