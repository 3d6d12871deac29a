/**
 * Checks that each node accepts at most one session (a follower's message stream to a leader) from each other node
 * (invariant 16). A session's messages must have no effect if it was replaced, or was already outdated when it opened.
 * @module
 */

import type { Effect } from "../../raft/effects.ts";
import type { Hello, Input } from "../../raft/inputs.ts";
import type { NodeId } from "../../raft/types.ts";
import { must } from "../must.ts";

/** The accepted sessions of one process. */
export class SessionWatch {
  readonly #node: NodeId;
  readonly #counted = new Map<NodeId, Hello>();

  constructor(node: NodeId) {
    this.#node = node;
  }

  /** Checks a step. */
  stepped(input: Input, effects: readonly Effect[]): void {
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
}

function isLater(one: Hello, than: Hello): boolean {
  if (one.disk !== than.disk) return true;
  return one.incarnation === than.incarnation ? one.number > than.number : one.incarnation > than.incarnation;
}
