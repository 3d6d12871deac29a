/**
 * The secret part of a subscription: its URL, headers and signing secrets. It is stored only sealed.
 * @module
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { PushEndpointSchema } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";
import type { Subscription } from "./subscriptions.ts";
import type { PushKeys } from "./types.ts";

export interface PushTarget {
  readonly url: string;
  readonly headers: readonly { readonly name: string; readonly value: string }[];
  readonly secret: Uint8Array;
  /** Empty before the first rotation. */
  readonly previousSecret: Uint8Array;
}

type Identity = Pick<Subscription, "name" | "id">;

/** The fields of a subscription that follow from its endpoint. */
export function sealEndpoint(
  keys: PushKeys,
  subscription: Identity,
  { url, headers, secret, previousSecret }: PushTarget,
): Pick<Subscription, "sealed" | "origin" | "headerNames"> {
  const message = create(PushEndpointSchema, { url, headers: [...headers], secret, previousSecret });
  return {
    sealed: keys.seal(toBinary(PushEndpointSchema, message), contextOf(subscription)),
    origin: new URL(url).origin,
    headerNames: headers.map(({ name }) => name),
  };
}

/** Undefined if the node lacks the key that has sealed it. */
export function openEndpoint(keys: PushKeys, subscription: Subscription): PushTarget | undefined {
  const plain = keys.open(subscription.sealed, contextOf(subscription));
  return plain && fromBinary(PushEndpointSchema, plain);
}

function contextOf({ name, id }: Identity): string {
  return `${id}/${name}`;
}
