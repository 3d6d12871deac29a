/**
 * Deletes all streams under a prefix. Only a current and complete list that is empty counts as success.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { concurrently } from "../base/concurrently.ts";
import type { Stream } from "../wire/gen/tailrace/v1/stream_pb.ts";
import type { NodeClient } from "./common/client.ts";
import { checkOpen, hasTooManyOpen, isDeletion, RequestError, StaleError, toRequestError } from "./common/errors.ts";
import { backoffMs, changeMaxMs, lastTryMs, pause, responseMaxMs, whenAdmitted, whenAnswered } from "./common/retry.ts";
import type { PageClient } from "./page-client.ts";

export interface DeletePrefixOptions {
  /** Called for each stream that is gone. */
  readonly onDeleted?: ((stream: { readonly name: string; readonly streamId: bigint }) => unknown) | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface DeletedPrefix {
  /** The number of streams that were deleted. */
  readonly deleted: number;
  /** Their forks outside the prefix, which keep their records. Only those that the caller may view. */
  readonly forks: string[];
}

const deletionsAtOnce = 16;
/** Each further pass deletes the streams that have failed, or were created meanwhile. */
const passesMax = 5;

/**
 * Deletes all streams under a prefix, including those that are created meanwhile. Resolves only when none is left.
 * Safe to repeat. It needs `view` and `delete` on the whole prefix.
 * @param prefix Ends with `/`, or with `*` to match a part of a segment.
 * @throws {RequestError} Streams may be left.
 */
export async function deletePrefix(
  tailrace: PageClient,
  prefix: string,
  options: DeletePrefixOptions = {},
): Promise<DeletedPrefix> {
  checkOpen(tailrace.closed, `delete "${prefix}"`);
  const checked = checkedPrefix(prefix);
  const { signal, stop } = tailrace.closed.listen(options.signal);
  return await deleteUnder(tailrace.servicesOf(checked), checked, { ...options, signal }).finally(stop);
}

/** @param prefix A result of `checkedPrefix`. */
export async function deleteUnder(
  client: NodeClient,
  prefix: string,
  { onDeleted, signal }: DeletePrefixOptions,
): Promise<DeletedPrefix> {
  const call = { timeoutMs: changeMaxMs, ...(signal && { signal }) };
  const forks = new Set<string>();
  /** A deletion that has failed may complete by itself. */
  const pending = new Map<bigint, string>();
  let deleted = 0;
  const report = async (name: string, streamId: bigint) => {
    pending.delete(streamId);
    deleted++;
    await onDeleted?.({ name, streamId });
  };
  let failure: RequestError | undefined;
  const remove = async ({ name, id: streamId }: Stream) => {
    try {
      const response = await whenAdmitted(
        () => client.streams.deleteStream({ name, streamId }, call),
        signal,
        lastTryMs,
      );
      for (const fork of response.forks) if (!fork.startsWith(prefix)) forks.add(fork);
    } catch (thrown) {
      const error = toRequestError(thrown);
      if (!isDeletion(error)) {
        if (!error.isWorthATry && !hasTooManyOpen(error)) throw error;
        // One unavailable stream must not keep the others.
        failure = error;
        pending.set(streamId, name);
        return;
      }
    }
    await report(name, streamId);
  };
  for (let pass = 0, isEmpty = false; !isEmpty; pass++) {
    const earlier = failure;
    failure = undefined;
    if (earlier) await pause(backoffMs(pass), signal);
    isEmpty = true;
    for await (const streams of streamsToDelete(client, prefix, signal)) {
      isEmpty = false;
      if (pass === passesMax)
        throw earlier ?? rejection(prefix, Code.Aborted, "new streams keep appearing. Stop their writers first");
      await concurrently(streams, deletionsAtOnce, remove);
    }
  }
  for (const [streamId, name] of pending) await report(name, streamId);
  return { deleted, forks: [...forks] };
}

/**
 * Returns the prefix without a final `*`. One that no name can have is rejected, or a typo would look like success.
 * @throws {TypeError}
 */
export function checkedPrefix(pattern: string): string {
  if (/^(?![_*])((?!\.\.?\/)[\w.-]+\/)*([\w.-]*\*|(?!\.\.?\/)[\w.-]+\/)$/.test(pattern))
    return pattern.replace("*", "");
  throw new TypeError(
    `Cannot delete the prefix "${pattern}": give the beginning of names, without a leading _, and end it with / or *`,
  );
}

/** Yields all streams under a prefix, in pages that are not empty. @throws {RequestError} if some could be missing. */
export async function* streamsToDelete(
  client: NodeClient,
  prefix: string,
  signal?: AbortSignal,
): AsyncGenerator<Stream[]> {
  const call = { timeoutMs: responseMaxMs, ...(signal && { signal }) };
  let pageToken = "";
  do {
    const page = await whenAnswered(async () => {
      const listed = await client.streams.listStreams({ prefix, pageToken }, call);
      // A list silently omits the streams that the caller may not view.
      const { permissions, permissionsIncomplete } = await client.access.getCaller({}, call);
      if (listed.stale || permissionsIncomplete) throw new StaleError();
      const covers = (pattern: string) => pattern.endsWith("*") && prefix.startsWith(pattern.slice(0, -1));
      for (const needed of ["view", "delete"]) {
        if (!permissions.some(({ operation, streams }) => operation === needed && streams.some(covers)))
          throw rejection(
            prefix,
            Code.PermissionDenied,
            `that needs the permission "${needed}" on all of "${prefix}*"`,
          );
      }
      return listed;
    }, signal);
    if (page.streams.length > 0) yield page.streams;
    pageToken = page.nextPageToken;
  } while (pageToken !== "");
}

function rejection(prefix: string, code: Code, why: string): RequestError {
  return new RequestError("refused", code, `Cannot delete the prefix "${prefix}": ${why}`);
}
