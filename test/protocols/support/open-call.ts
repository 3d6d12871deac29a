import assert from "node:assert/strict";
import type { DescMethod, JsonObject } from "@bufbuild/protobuf";
import { Waker } from "../../../src/base/waker.ts";
import { explain, type RpcCaller } from "./secured-node.ts";

/** A call whose responses are collected until it ends. */
export class OpenCall {
  readonly name: string;
  readonly answers: JsonObject[] = [];
  readonly ended: Promise<{ error: ReturnType<typeof explain> | undefined; atMs: number }>;
  readonly #requests: JsonObject[];
  readonly #waker = new Waker();
  #isAnswered = () => {};
  isOver = false;

  private constructor(caller: RpcCaller, method: DescMethod, request: JsonObject) {
    this.name = method.name;
    this.#requests = [request];
    this.ended = this.#read(caller, method);
  }

  /** Resolves after the first response. */
  static async start(caller: RpcCaller, method: DescMethod, request: JsonObject): Promise<OpenCall> {
    const call = new OpenCall(caller, method, request);
    const answered = new Promise<void>((resolve) => {
      call.#isAnswered = resolve;
    });
    const { error } = (await Promise.race([answered, call.ended])) ?? {};
    assert.equal(error, undefined, `${call.name}: ${error?.message}`);
    return call;
  }

  /** Sends another request, if the RPC streams requests. */
  send(request: JsonObject): void {
    this.#requests.push(request);
    this.#waker.wake();
  }

  async #read(caller: RpcCaller, method: DescMethod) {
    try {
      for await (const answer of caller.answers(method, this.#each(method))) {
        this.answers.push(answer);
        this.#isAnswered();
      }
      return { error: undefined, atMs: performance.now() };
    } catch (error) {
      return { error: explain(error), atMs: performance.now() };
    } finally {
      this.isOver = true;
      this.#waker.wake();
    }
  }

  async *#each({ methodKind }: DescMethod): AsyncGenerator<JsonObject> {
    while (!this.isOver) {
      yield* this.#requests.splice(0);
      if (methodKind !== "bidi_streaming") return;
      await this.#waker.sleep();
    }
  }
}
