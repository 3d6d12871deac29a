/**
 * Bounds the tails of a backend that reads each of its answers, because Bun's `fetch` allows only 256 open requests.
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

/** For the whole process, like the limit of `fetch`. */
const separateMax = 64;
/** The default of `tail_max_streams`. */
const poolMaxReaders = 100;

interface Pool {
  readonly client: TailraceClient;
  readonly token: Token | undefined;
  readonly tails: SharedTails;
  readers: number;
}

let separate = 0;
/** The pool that was joined last comes last. */
const pools = new Set<Pool>();

export function pooledTails(client: TailraceClient, tokens: Tokens | undefined): Pick<SharedTails, "tail"> {
  async function* tail(
    from: TailPosition,
    signal: AbortSignal,
    onProgress = () => {},
  ): AsyncGenerator<TailResponse, void> {
    const pool = separate < separateMax ? undefined : poolFor(client, tokens?.for(from));
    if (pool) pool.readers++;
    else separate++;
    try {
      yield* pool ? pool.tails.tail(from, signal, onProgress) : openTail(client, [from], signal, onProgress);
    } finally {
      if (pool === undefined) separate--;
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
