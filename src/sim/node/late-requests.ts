/**
 * A proxy in front of a node that loses its connection to the client, but still delivers the request, seconds later. By
 * then the client has repeated the call, and has gone on.
 * @module
 */
import type { PostRequest, PostResponse } from "../../client/transport/fetch-transport.ts";
import type { SimRandom } from "../common/random.ts";
import type { World } from "./world.ts";

type Post = (url: string, request: PostRequest) => Promise<PostResponse>;

export const lateMaxMs = 6_000;
/** A late read changes nothing. */
const reads = /\/(Get|List|Read|Tail|Watch)\w*$/;

export class LateRequests {
  /** The number of faults that make requests late now. */
  faults = 0;
  readonly #world: World;
  readonly #random: SimRandom;

  constructor(world: World) {
    this.#world = world;
    this.#random = world.randomFor("late requests");
  }

  /** Returns `post` behind the proxy. */
  before(post: Post): Post {
    return async (url, request) => {
      const { body, headers } = request;
      const isHeld = this.faults > 0 && body instanceof Uint8Array && !reads.test(url) && this.#random.chance(0.3);
      if (!isHeld) return await post(url, request);
      // The client reuses its buffer.
      const copy = { body: body.slice(), headers: new Headers(headers) };
      this.#world.trace?.(`    the proxy holds ${url}`);
      this.#world.app.after(this.#random.between(200, lateMaxMs), () => {
        this.#world.trace?.(`    the proxy delivers ${url}`);
        post(url, { ...copy, signal: AbortSignal.timeout(lateMaxMs) }).then(
          () => this.#world.count("a request arrived late"),
          () => {},
        );
      });
      throw new Error("the proxy has lost the connection");
    };
  }
}
