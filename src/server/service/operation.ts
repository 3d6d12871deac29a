/**
 * An operation is one thing that a caller can ask of a node. It declares the permission that it needs and where it
 * runs. `Pipeline` enforces both, so an operation itself contains neither check.
 * @module
 */

import type { DescMethod, MessageShape } from "@bufbuild/protobuf";
import type { GenService, GenServiceMethods } from "@bufbuild/protobuf/codegenv2";
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import type { ClusterOperation, StreamOperation } from "../../access/operations.ts";
import { present } from "../../base/assert.ts";
import type { StreamSettings } from "../../model/stream-settings.ts";
import type { Stream } from "../../stream/types.ts";
import type { GatedFeature } from "../../wire/features.ts";
import type { Call } from "./call/call.ts";
import type { CallerNeeds, Endpoint } from "./call/endpoint.ts";
import { permissionOf } from "./call/endpoint.ts";
import type { ApiContext } from "./context.ts";
import type { RunsAtSender, SubscriptionNeeds } from "./subscription-run.ts";

export type Operation<I, O> = Endpoint & Definition<I, O>;

/** An operation that serves an RPC. */
export type RpcOperation<I = never, O = unknown> = Operation<I, O> & { readonly method: DescMethod };

export type Definition<I, O> = {
  readonly needs: Needs<I, O>;
  readonly rest?: RestRoute<I> | readonly RestRoute<I>[];
} & (RunsHere<I, O> | RunsAtLeader<I, O> | RunsAtSender<I, O>);

/** Runs on the node that was called. A streaming operation returns an async iterable. */
interface RunsHere<I, O> {
  readonly at?: undefined;
  run(api: ApiContext, input: I, call: Call): O | Promise<O>;
}

/** Runs on the leader of the stream that `needs` names. The request is forwarded if another node leads that stream. */
export interface RunsAtLeader<I, O> {
  readonly at: "leader";
  /** Completes `Cannot ... "NAME"` in errors. */
  readonly verb: string;
  /** Whether the request is idempotent, so that it can be retried after an unknown outcome. */
  readonly repeats: boolean;
  /** Whether the response waits until the change is visible on the node that was called. */
  readonly confirms?: true;
  /** Validates the request before it is routed. */
  check(request: I): void;
  /** Names the state that the request replaces, if a stamp guards it: see `Stamps`. */
  readonly replaces?: string;
  /** The same for a request that is harmless to repeat, but whose late try may succeed after its repeat was rejected. */
  readonly attempts?: string;
  run(stream: Stream, request: I): Promise<O>;
  /** The response for a caller who may change the stream, but not view it. */
  withoutView?(response: O, request: I): O;
}

/** The permission that a caller needs. */
export type Needs<I, O> =
  | { readonly of: "cluster"; readonly operation: ClusterOperation }
  | {
      readonly of: "request";
      readonly operation: StreamOperation;
      /** Names the stream. For a list, the caller needs the permission for each item. */
      readonly field: TextField<Item<I>>;
      /** Validates the name. By default it must be that of a stream. A pattern needs the permission on all that it can match. */
      readonly checkName?: (name: string, field: string) => void;
      /** The action to name in an error, if it differs from the operation. */
      readonly verb?: string;
      /** Further permissions of a unary call, each for the stream that a field names. */
      readonly also?: readonly { readonly operation: StreamOperation; readonly field: TextField<Item<I>> }[];
      /** The settings of the stream that a unary call creates. Not every creator may choose them. */
      settings?(input: I): Partial<StreamSettings>;
      /** Whether a unary call may stay open for long. Like a streaming call, it then ends when the permission does. */
      waits?(input: I): boolean;
      /**
       * The gated features that the request uses. An older leader would ignore the fields that it doesn't know, so the
       * request is not forwarded unless all nodes support these features.
       */
      features?(input: I): readonly GatedFeature[];
    }
  /** Any caller is served, and the response's list omits the streams on which the caller lacks the permission. */
  | { readonly of: "response"; readonly operation: StreamOperation; readonly field: TextField<Item<O>> }
  /** The request consists of other requests, and each of those needs the permission. */
  | { readonly of: "parts"; readonly operation: StreamOperation }
  | SubscriptionNeeds
  | CallerNeeds;

/** The request or response of a unary call, or each of those of a streaming call. */
type Item<T> = T extends AsyncIterable<infer Each> ? (Each extends () => infer Parsed ? Parsed : Each) : T;

/** The name of a text field, or `LIST.FIELD` for a text field in the items of a list. */
type TextField<T> = unknown extends T
  ? string
  : [T] extends [never]
    ? string
    : {
        [K in keyof T & string]: T[K] extends readonly (infer Each)[] ? `${K}.${TextKey<Each>}` : K & TextKey<T>;
      }[keyof T & string];

type TextKey<T> = Exclude<{ [K in keyof T & string]: T[K] extends string ? K : never }[keyof T & string], "$typeName">;

/** A route of the REST interface, and its entry in the OpenAPI document. */
export interface RestRoute<I> {
  readonly method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** Below `/v1/streams/`, `{name}` is the stream that `needs` names. Elsewhere it is one segment: the field `name`. */
  readonly path: `/v1/streams/{name}${"" | "/records" | "/settings"}` | `/v1/${string}`;
  /** The id in OpenAPI, if it differs from the RPC's name. */
  readonly operationId?: string;
  readonly summary: string;
  /** Describes a successful response. */
  readonly result: string;
  readonly query: Readonly<Record<string, RestParameter<[I] extends [never] ? string : keyof I & string>>>;
  /**
   * The JSON in the body: the other fields of the request, or only its field `settings`. An empty body sets
   * nothing, and is an error for `settings`.
   */
  readonly body?: "request" | "settings" | "optional settings";
  /** The JSON in the response. Default: the RPC's response. */
  readonly response?: "stream" | "page of streams";
  /** Describes a response with status 201, which a new stream gets. */
  readonly created?: string;
}

export interface RestParameter<Field extends string = string> {
  /** The field of the request that the parameter sets. */
  readonly field: Field;
  readonly description: string;
  /** Makes the parameter required. This is the hint for a request without it. */
  readonly ifMissing?: string;
  /** Whether an empty value counts as missing. */
  readonly rejectsEmpty?: true;
}

type Method = GenServiceMethods[string];
type RequestOf<M extends Method> = MessageShape<M["input"]>;
type ResponseOf<M extends Method> = M["methodKind"] extends "unary"
  ? MessageShape<M["output"]>
  : AsyncIterable<MessageShape<M["output"]>>;

/** The input of an operation whose request consists of other requests. Each function begins one. */
export type Parts = readonly (() => void)[];

/** An RPC whose name ends in `Many` takes parts, and the front sends their results. */
type InputOf<S extends GenServiceMethods, K extends keyof S> = K extends `${string}Many` ? Parts : RequestOf<S[K]>;
type OutputOf<S extends GenServiceMethods, K extends keyof S> = K extends `${string}Many` ? unknown : ResponseOf<S[K]>;

/** The operations of a service. Each of its RPCs must have a row, or the table doesn't compile. */
export function operationsOf<S extends GenServiceMethods>(
  service: GenService<S>,
  rows: NoInfer<{ readonly [K in keyof S]: Definition<InputOf<S, K>, OutputOf<S, K>> }>,
): { readonly [K in keyof S]: RpcOperation<InputOf<S, K>, OutputOf<S, K>> } {
  const definitions = rows as unknown as Readonly<Record<string, Definition<never, unknown>>>;
  const entries = service.methods.map((method) => {
    return [method.localName, operation(method, present(definitions[method.localName], "each RPC has a row"))];
  });
  return Object.fromEntries(entries);
}

/** Operations that are audited only when they are denied. Appending records doesn't count as a change. */
const unaudited: readonly string[] = ["append", "read", "observe"];

/** An operation whose input or result is not the RPC's message. The fronts convert them. */
export function operation<I, O>(method: DescMethod, definition: Definition<I, O>): RpcOperation<I, O> {
  const { needs } = definition;
  const hasEffects = method.idempotency !== MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS;
  return {
    ...definition,
    method,
    name: `${method.parent.name}/${method.name}`,
    isStream: method.methodKind !== "unary",
    isChange:
      hasEffects && (needs.of === "caller" || ("operation" in needs && !unaudited.includes(permissionOf(needs)))),
  };
}
