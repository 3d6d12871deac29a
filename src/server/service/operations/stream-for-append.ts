/**
 * Finds the stream that an append names, and creates it if it doesn't exist. If a new stream would reject the append,
 * the client gets that rejection, and no empty stream is left behind.
 * @module
 */
import { TailraceError } from "../../../model/errors.ts";
import type { Limits } from "../../../model/limits.ts";
import { checkRecords } from "../../../model/records.ts";
import { isSystemName } from "../../../model/stream-name.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import { emptyState } from "../../../replica/types.ts";
import { RecordsProposal } from "../../../stream/records-proposal.ts";
import { StreamMachine } from "../../../stream/stream-machine.ts";
import type { ServedStream } from "../../forward/served-stream.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import type { AppendCommand } from "./requests.ts";

/** The synchronous fast path. Undefined if the lookup would wait or fail; `streamForAppend` handles these cases. */
export function knownStream(
  api: ApiContext,
  { stream, streamId }: AppendCommand,
  call: Call,
): ServedStream | undefined {
  if (call.ended !== undefined || isSystemName(stream)) return undefined;
  try {
    return openStreams(api).get(stream, streamId, call);
  } catch {
    return undefined;
  }
}

/** @throws {TailraceError} */
export async function streamForAppend(api: ApiContext, command: AppendCommand, call: Call): Promise<ServedStream> {
  const { stream: name, streamId } = command;
  const streams = openStreams(api);
  if (api.newStreamSettings === undefined || streamId !== undefined || isSystemName(name)) {
    return await streams.getForAppend(name, streamId, call);
  }
  try {
    return streams.get(name, undefined, call);
  } catch (error) {
    if (!isNotFound(error)) throw error;
  }
  const rejection =
    api.permissions.whyNot(call, "create", name) ?? rejectionByNewStream(command, api.newStreamSettings, api.limits);
  if (rejection === undefined) {
    // The call needs `create` only until the stream exists.
    const at = call.needs.push({ operation: "create", stream: name, checkedAt: api.permissions.changes }) - 1;
    return await streams.getForAppend(name, undefined, call).finally(() => call.needs.splice(at, 1));
  }
  try {
    // The stream may have been created through another node.
    return await streams.find(name, undefined, call);
  } catch (error) {
    throw isNotFound(error) ? rejection : error;
  }
}

/** Why a stream without records would reject the append; undefined if it would accept it. */
function rejectionByNewStream(
  { stream, payload, options }: AppendCommand,
  settings: StreamSettings,
  nodeLimits: Limits,
): TailraceError | undefined {
  const machine = new StreamMachine(stream, { ...emptyState, settings: { version: 1, ...settings } }, nodeLimits);
  machine.restoreProducers([]);
  const { limits } = machine;
  try {
    const recordCount = checkRecords(payload, limits, options.field ?? "batch");
    const proposal = new RecordsProposal(payload, recordCount, { options, number: 0, limits });
    const denial = machine.check(proposal, beginning);
    return denial?.kind === "rejected" ? denial.error : undefined;
  } catch (error) {
    if (error instanceof TailraceError) return error;
    throw error;
  }
}

/** Position of the first batch in a stream. */
const beginning = { index: 0, offset: 0, appendTimeMicros: 0, term: 0, digest: new Uint8Array(32) };

function isNotFound(error: unknown): boolean {
  return error instanceof TailraceError && error.reason === "stream_not_found";
}
