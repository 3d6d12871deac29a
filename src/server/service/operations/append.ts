import { mediaTypeOf } from "../../../model/content-type.ts";
import { unknownStreamId } from "../../../model/stamp.ts";
import { laneOf } from "../../../model/turn-lane.ts";
import { appendAtLeader, withClientField } from "../../../routing/append-messages.ts";
import type { AppendResult, Stream } from "../../../stream/types.ts";
import { appendedRange } from "../../../wire/append-response.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { shownError } from "../shown-error.ts";
import { findSuccessor } from "../stream-by-name.ts";
import { withOwnProducer } from "./own-producer.ts";
import type { AppendCommand } from "./requests.ts";
import { appendResponseBytes } from "./responses.ts";
import {
  authorizeOptions,
  checkAhead,
  knownStream,
  otherMediaType,
  passGate,
  streamForAppend,
} from "./stream-for-append.ts";

/** The result of an append: from the local stream, or a serialized AppendResponse from another node. */
type Appended = AppendResult | Uint8Array;

/** Appends one batch, and resolves with a serialized AppendResponse. `call.fate` is the outcome of a failure. */
export async function append(api: ApiContext, given: AppendCommand, call: Call): Promise<Uint8Array> {
  const command = withOwnProducer(api, given.stream, withoutLateClose(given, call), call);
  const { payload, streamId, mediaType } = command;
  const { span } = call;
  // rule forwarded-append-is-like-any-other
  const options = span ? { ...command.options, trace: span } : command.options;
  span?.set({ "tailrace.bytes": payload.length });
  authorizeOptions(api, command.stream, options, call);
  if (command.isRefusedElsewhere) call.refuseElsewhere();
  api.clients.appending(call, payload.length);
  // A small request can become a large batch, and must then wait in the lane that pays for it.
  if (call.isUser && laneOf(payload.length) === "bulk") await call.turn(0, "bulk");
  countAppend(api, call, payload);
  const gate = passGate(api, command, call);
  if (gate !== undefined) await gate;
  let stream = knownStream(api, command, call) ?? (await call.raceDeadline(streamForAppend(api, command, call)));
  const checking = checkAhead(api, command, stream, call, gate !== undefined);
  if (checking !== undefined) await checking;
  call.fate = "unknown";
  const appending = appendAtLeader(command, options, (response) => response);
  for (let isLast = streamId !== undefined; ; isLast = true) {
    const { name } = stream;
    const startMs = api.clock.monotonicMs();
    const release = holdForAppend(stream);
    try {
      if (mediaType !== undefined && mediaType !== mediaTypeOf(stream.settings.contentType)) {
        throw await otherMediaType(api, stream, mediaType, call);
      }
      const outcome = stream.atLeader(appending);
      if (options.close) api.audit.closing(call, outcome.then(rangeOf));
      if (call.remainingMs !== undefined || call.ended !== undefined) call.body?.keepUntil(outcome);
      const appended = await call.raceDeadline(outcome);
      const range = rangeOf(appended);
      api.metrics.appended(call, range, payload.length);
      span?.appended(range);
      return appended instanceof Uint8Array ? appended : appendResponseBytes(appended);
    } catch (thrown) {
      const error = shownError(api, call, withClientField(thrown, options));
      if (isLast) throw error;
      stream = await findSuccessor(api, stream, error, call, () => streamForAppend(api, command, call));
    } finally {
      release();
      api.appendTimes.ended(name, startMs);
    }
  }
}

/**
 * A close that has a stamp but no id may end only a stream that it creates itself. If the stream exists, the caller gets
 * its id, and sends the request again.
 */
function withoutLateClose(command: AppendCommand, call: Call): AppendCommand {
  const isUnnamed = command.options.close && command.streamId === undefined && call.stamp !== undefined;
  return isUnnamed ? { ...command, streamId: unknownStreamId } : command;
}

/** Each replica receives, hashes and writes a batch. */
const passesPerAppend = 4;
/** The fixed cost of a batch, expressed in bytes. */
const batchOverheadBytes = 4 << 10;

/** Charges a client for the work that its append causes after its turn. */
export function countAppend({ turns }: ApiContext, call: Call, { length }: Uint8Array): void {
  turns.caused(call, passesPerAppend * (length + batchOverheadBytes), laneOf(length));
}

function rangeOf(appended: Appended) {
  return appended instanceof Uint8Array ? appendedRange(appended) : appended;
}

/** Keeps a short lifetime from ending while the stream elects a leader. Returns the function that ends this. */
export function holdForAppend(stream: Pick<Stream, "closed" | "hold">): () => void {
  return stream.closed ? () => {} : stream.hold();
}
