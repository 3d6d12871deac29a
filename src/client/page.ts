/**
 * `tailrace/client/page`: the client without `work`, `fence`, `fork` and `follow(prefix)`, for a smaller script.
 * @module
 */
import { type Address, type ConnectOptions, PageClient } from "./page-client.ts";

export { encodeName } from "../model/name-segment.ts";
export { bytes, json, protobuf, text } from "./common/codec.ts";
export { RequestError } from "./common/errors.ts";
export { latestByKey } from "./fold/latest-by-key.ts";
export type * from "./index.ts";
export { offlineOutbox } from "./offline.ts";
export { headerText, keyText } from "./read/record-text.ts";

/** Like `connect` of `tailrace/client`. */
export function connect(address: Address | readonly Address[], options?: ConnectOptions): PageClient {
  return new PageClient(address, options);
}
