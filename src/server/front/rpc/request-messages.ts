/**
 * Checks the request messages of a call that the connect-es handlers serve. They would decode a message in one step. So a
 * large one is decoded here, they get an empty message, and `actualRequest` swaps the two.
 * @module
 */
import type { DescMethod, Message } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { compressedFlag } from "@connectrpc/connect/protocol";
import { atOnce, type Steps } from "../../../base/steps.ts";
import { errorMessageOf } from "../../../base/thrown.ts";
import { TailraceError } from "../../../model/errors.ts";
import { decodeBinary } from "../../../protocol/binary-steps.ts";
import { jsonToBinary, wholeMaxBytes } from "../../../protocol/json-steps.ts";
import { unknownNamesOf } from "../../../protocol/json-text.ts";
import { checkFields, type FieldRules } from "../../../protocol/request-fields.ts";
import { recordsField } from "../../../wire/batch-message.ts";
import { splitRecords } from "../../../wire/split-records.ts";
import { decodingTurn, type FrontContext, type HttpCall } from "../context.ts";
import { decodeInTurns } from "../in-turns.ts";

/** An idle call that holds counted memory may be ended, which is not worth it for a message of this size. */
const uncountedMaxBytes = 16 << 10;

/** A call has at most one, because connect-es reads a message only after it has passed on the previous one. */
const decoded = new WeakMap<HttpCall, Message>();

/** The request that a message from connect-es stands for. The records of a large append are an unknown field. */
export function actualRequest(call: HttpCall, message: Message): Message {
  const large = decoded.get(call);
  decoded.delete(call);
  return large ?? message;
}

export class RequestMessages {
  readonly #api: FrontContext;
  readonly #call: HttpCall;
  readonly #method: DescMethod;
  readonly #rules: FieldRules;
  #lastBytes = 0;

  constructor(api: FrontContext, call: HttpCall, method: DescMethod, rules: FieldRules) {
    this.#api = api;
    this.#call = call;
    this.#method = method;
    this.#rules = rules;
  }

  /** Checks a message that is small enough for one step. */
  readonly check = (message: Uint8Array): void => atOnce(checkFields(this.#method.input, message, this.#rules));

  /** See `CallHandler.prepare`. */
  readonly prepare = async (message: Uint8Array, flags = 0): Promise<Uint8Array> => {
    const api = this.#api;
    const call = this.#call;
    const memory = api.bodyMemory.of(call);
    try {
      if (this.#method.methodKind === "bidi_streaming") {
        // The body stops counting a message once it is complete, but it is retained until the next one arrives.
        memory.release(this.#lastBytes);
        memory.reserve(message.length);
        await call.turn(message.length);
        this.#lastBytes = message.length > uncountedMaxBytes ? message.length : 0;
        memory.release(message.length - this.#lastBytes);
      } else await decodingTurn(call, message);
      if ((flags & compressedFlag) !== 0) return message;
      if (message.length <= wholeMaxBytes) {
        this.check(message);
        return message;
      }
      decoded.set(call, await decodeInTurns(api, call, this.#decode(message)));
      return Buffer.from(this.#rules.isJson ? "{}" : "");
    } catch (error) {
      throw api.mapError(error, call.context);
    }
  };

  *#decode(bytes: Uint8Array): Steps<Message> {
    const { input } = this.#method;
    const { isJson, limits: hasRecords } = this.#rules;
    yield* checkFields(input, bytes, this.#rules);
    try {
      const binary = isJson ? yield* jsonToBinary(input, bytes, unknownNamesOf(this.#method)) : bytes;
      if (!hasRecords) return yield* decodeBinary(input, binary);
      const { records, rest } = yield* splitRecords(binary);
      const message = yield* decodeBinary(input, rest);
      if (records.length > 0) message.$unknown = [recordsField(records), ...(message.$unknown ?? [])];
      return message;
    } catch (error) {
      if (error instanceof TailraceError) throw error;
      // These are the errors of connect-es.
      throw isJson
        ? ConnectError.from(error, Code.InvalidArgument)
        : new ConnectError(`parse binary: ${errorMessageOf(error)}`, Code.Internal);
    }
  }
}
