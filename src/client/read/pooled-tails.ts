/**
 * Bounds the tails of a backend that follows many streams, because Bun's `fetch` allows only 256 open requests.
 * - The first readers have calls of their own, since a shared call is replaced whenever a reader joins.
 * - Further readers join one pool until it is full, so the calls of the other pools stay as they are.
 * @module
 */
import type { TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { TailraceClient } from "../common/client.ts";
import type { Token } from "../common/token.ts";
import type { Tokens } from "../transport/tokens.ts";
import { openTail } from "./follower.ts";
import { SharedTails } from "./shared-tails.ts";
import type { TailPosition } from "./tail-position.ts";

/** Per client, because only the readers of one client can share a call. */
const separateMax = 64;
/** The default of `tail_max_streams`. */
const poolMaxReaders = 100;

interface Pool {
  readonly client: TailraceClient;
  readonly token: Token | undefined;
  readonly tails: SharedTails;
  readers: number;
}

const separate = new WeakMap<TailraceClient, number>();
/** The pool that was joined last comes last. */
const pools = new Set<Pool>();

export function pooledTails(client: TailraceClient, tokens: Tokens | undefined): Pick<SharedTails, "tail"> {
  const count = (change: number) => separate.set(client, (separate.get(client) ?? 0) + change);
  async function* tail(
    from: TailPosition,
    signal: AbortSignal,
    onProgress = () => {},
  ): AsyncGenerator<TailResponse, void> {
    const pool = (separate.get(client) ?? 0) < separateMax ? undefined : poolFor(client, tokens?.for(from));
    if (pool) pool.readers++;
    else count(1);
    try {
      yield* pool ? pool.tails.tail(from, signal, onProgress) : openTail(client, [from], signal, onProgress);
    } finally {
      if (pool === undefined) count(-1);
      else if (--pool.readers === 0) pools.delete(pool);
    }
  }
  return { tail };
}

function poolFor(client: TailraceClient, token: Token | undefined): Pool {
  const usable = [...pools].filter((pool) => pool.client === client && pool.token === token);
  const last = usable.at(-1);
  if (last && last.readers < poolMaxReaders) return last;
  const pool = usable.find(({ readers }) => readers <= poolMaxReaders / 2) ?? {
    client,
    token,
    tails: new SharedTails(() => client),
    readers: 0,
  };
  pools.delete(pool);
  pools.add(pool);
  return pool;
}
