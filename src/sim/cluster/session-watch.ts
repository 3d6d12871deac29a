/**
 * Checks that each node accepts at most one session (a follower's message stream to a leader) from each other node
 * (invariant 16). A session's messages must have no effect if it was replaced, or was already outdated when it opened.
 * A fetch that was held must not be accepted once it is withdrawn, or its session has ended.
 * @module
 */

import type { Effect } from "../../raft/effects.ts";
import type { Hello, Input } from "../../raft/inputs.ts";
import type { NodeId } from "../../raft/types.ts";
import { must } from "../common/must.ts";

/** The accepted sessions of one process. */
export class SessionWatch {
  readonly #node: NodeId;
  readonly #counted = new Map<NodeId, Hello>();
  /** The number of the latest fetch that has not been withdrawn, by session and group. */
  readonly #fetches = new WeakMap<Hello, Map<number, number>>();

  constructor(node: NodeId) {
    this.#node = node;
  }

  /** Checks a step. */
  stepped(input: Input, effects: readonly Effect[]): void {
    this.#checkFetches(input, effects);
    switch (input.kind) {
      case "accepted": {
        const { hello } = input;
        const known = this.#counted.get(hello.from);
        const ended = effects.flatMap((effect) => (effect.kind === "endSession" ? [effect.hello] : []));
        if (known && !isLater(hello, known)) {
          must(ended.includes(hello), `invariant 16: ${this.#node} accepts an outdated session of ${hello.from}`);
          return;
        }
        if (known) must(ended.includes(known), `invariant 16: ${this.#node} has two active sessions of ${hello.from}`);
        this.#counted.set(hello.from, hello);
        return;
      }
      case "ended":
        if (this.#counted.get(input.hello.from) === input.hello) this.#counted.delete(input.hello.from);
        return;
      case "fromFollower": {
        if (this.#counted.get(input.hello.from) === input.hello) return;
        const changed = effects.find(({ kind }) => kind === "commit" || kind === "answerRead" || kind === "read");
        must(!changed, `invariant 16: ${this.#node} acts on a message from an ended session of ${input.hello.from}`);
        return;
      }
      default:
    }
  }

  #checkFetches(input: Input, effects: readonly Effect[]): void {
    if (input.kind === "fromFollower") {
      const fetches = this.#fetches.get(input.hello) ?? new Map<number, number>();
      this.#fetches.set(input.hello, fetches);
      for (const message of input.messages) {
        if (message.kind === "fetch") fetches.set(message.group, message.id);
        if (message.kind === "unfetch") fetches.delete(message.group);
      }
    }
    // The response to a withdrawn fetch may have waited for a save, or be from the step that withdrew it.
    if (input.kind === "group") return;
    for (const effect of effects) {
      if (effect.kind !== "toFollower" || (input.kind === "fromFollower" && input.hello === effect.hello)) continue;
      for (const message of effect.messages) {
        const isWithdrawn =
          message.kind === "following" && this.#fetches.get(effect.hello)?.get(message.group) !== message.id;
        must(!isWithdrawn, `invariant 8: ${this.#node} accepts a fetch that ${effect.hello.from} has withdrawn`);
      }
    }
  }
}

function isLater(one: Hello, than: Hello): boolean {
  if (one.disk !== than.disk) return true;
  return one.incarnation === than.incarnation ? one.number > than.number : one.incarnation > than.incarnation;
}
