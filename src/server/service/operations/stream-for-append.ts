/**
 * Finds the stream that an append names, and creates it if it doesn't exist. If a new stream would reject the append,
 * the client gets that rejection, and no empty stream is left behind.
 * @module
 */

import { runSteps } from "../../../base/steps.ts";
import { isJsonType, mediaTypeOf } from "../../../model/content-type.ts";
import { hasDueTimes } from "../../../model/due-time.ts";
import { TailraceError } from "../../../model/errors.ts";
import { unknownStreamId } from "../../../model/stamp.ts";
import { isSystemName } from "../../../model/stream-name.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import { settingsInUse } from "../../../model/stream-settings.ts";
import { checkValuesAhead } from "../../../model/value-checks.ts";
import { withDefaults } from "../../../model/with-defaults.ts";
import { emptyState } from "../../../replica/types.ts";
import { hasReason } from "../../../routing/rejections.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import { checkedRecords } from "../../../stream/append-records.ts";
import type { QuotaBounds } from "../../../stream/quotas/bounds.ts";
import { RecordsProposal } from "../../../stream/records-proposal.ts";
import { fillSettings } from "../../../stream/settings.ts";
import { streamNotFound } from "../../../stream/stream-errors.ts";
import { StreamMachine } from "../../../stream/stream-machine.ts";
import type { AppendOptions } from "../../../stream/types.ts";
import { featuresOf, featuresOfClose, type GatedFeature, lifecycle } from "../../../wire/features.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";
import { shownError } from "../shown-error.ts";
import { findStream } from "../stream-by-name.ts";
import type { AppendCommand } from "./requests.ts";

/**
 * Requires `append` for the options that can stop other writers: a close, and a writer sequence, which nobody could
 * follow if it were the highest.
 * @throws {TailraceError} `denied`
 */
export function authorizeOptions(
  { permissions }: Pick<ApiContext, "permissions">,
  stream: string,
  options: AppendOptions,
  call: Call,
): void {
  if (options.close) permissions.require(call, "append", stream, "close");
  else if (options.writerSequence) permissions.require(call, "append", stream, "set the writer sequence of");
}

/**
 * Records the first use of the features that the append needs. That precedes the append's routing, because an older
 * leader would ignore the fields that it doesn't know. Undefined if there is nothing to wait for.
 */
export function passGate(api: ApiContext, command: AppendCommand, call: Call): Promise<void> | undefined {
  const { stream, payload, options, settings } = command;
  const isDelayed = hasDueTimes(payload);
  const usesLifecycle = options.close || options.writerSequence;
  const ofSettings = settings === undefined ? [] : featuresOf(settingsInUse(settings));
  if (!isDelayed && !usesLifecycle && ofSettings.length === 0) return undefined;
  const used: GatedFeature[] = isDelayed ? ["push"] : [];
  if (usesLifecycle) used.push(...(options.close ? featuresOfClose(options.close) : [lifecycle]));
  const plainVerb = options.close ? "close" : "append to";
  const action = `Cannot ${isDelayed ? "append a record with a due time to" : plainVerb} stream "${stream || call.stream}"`;
  const { features } = openCluster(api);
  // Settings count as a use only if they create a stream, so a rejected append doesn't rule out a downgrade.
  return call.race(features.check(ofSettings, action).then(() => features.use(used, action)));
}

/** A smaller batch is checked in one step, and so stays ahead of its client's later appends. */
const checkedAtOnceMaxBytes = 128 << 10;

/**
 * Checks the values of a large batch in the client's turns: see `value-checks.ts`.
 * @param isGated False if `passGate` found no feature in use. That saves a second search for due times.
 */
export function checkAhead(
  { limits }: ApiContext,
  { payload, options }: AppendCommand,
  stream: { readonly settings: Partial<StreamSettings>; readonly isLedElsewhere?: boolean },
  call: Call,
  isGated = true,
): Promise<void> | void {
  if (payload.length <= checkedAtOnceMaxBytes || stream.isLedElsewhere) return;
  const isJson = isJsonType(stream.settings.contentType ?? "");
  if (!isJson && !(isGated && hasDueTimes(payload))) return;
  return runSteps(checkValuesAhead(payload, limits, options.field ?? "batch", isJson), () => call.turn(0, "bulk"));
}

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
export function streamForAppend(api: ApiContext, command: AppendCommand, call: Call): Promise<ServedStream> {
  return findOrCreate(api, command, call).catch((error: unknown) => Promise.reject(shownError(api, call, error)));
}

async function findOrCreate(api: ApiContext, command: AppendCommand, call: Call): Promise<ServedStream> {
  const { stream: name, streamId, settings = {} } = command;
  const streams = openStreams(api);
  if (command.mustExist) return await streams.find(name, streamId, call);
  const mustBeNew = streamId === unknownStreamId && call.stamp !== undefined;
  if (api.newStreamSettings === undefined || (streamId !== undefined && !mustBeNew) || isSystemName(name)) {
    const canAsk = mustBeNew && !isSystemName(name);
    return await (canAsk ? findStream(api, name, streamId, call) : streams.getForAppend(name, streamId, call));
  }
  const known = streams.has(name) ? streams.get(name, undefined, call) : undefined;
  if (known && !known.isDeleting) return mustBeNew ? await findStream(api, name, streamId, call) : known;
  const { newStreamSettings, limits } = api;
  const checking = checkAhead(api, command, { settings: withDefaults(streams.defaults, name, settings) }, call);
  if (checking !== undefined) await checking;
  const overQuota = () => streams.quotas.rejectionOfFirst(name, command.payload.length);
  // Another node may have freed space, or raised the quota.
  if (overQuota()) await call.race(Promise.all([streams.quotas.refresh(), streams.caughtUp(call, name)]));
  const bounds = streams.quotas.boundsOf(name);
  const settingsOfNew = () =>
    bounds.settings(fillSettings(withDefaults(streams.defaults, name, settings), newStreamSettings, limits), settings);
  const rejection =
    api.permissions.whyNot(call, "create", name) ??
    api.permissions.whyNotSettings(call, name, settings) ??
    rejectionByNewStream(command, settingsOfNew, bounds, api) ??
    overQuota();
  if (rejection === undefined) {
    // The call needs `create` only until the stream exists.
    const at = call.needs.push({ operation: "create", stream: name, checkedAt: api.permissions.changes }) - 1;
    const creation = mustBeNew ? createNew(api, command, call) : streams.getForAppend(name, undefined, call, settings);
    return await creation.finally(() => call.needs.splice(at, 1));
  }
  try {
    // The stream may have been created through another node.
    return await findStream(api, name, streamId, call);
  } catch (error) {
    throw isNotFound(error) ? rejection : error;
  }
}

/** @throws {TailraceError} `stream_replaced` with the stream's id, if another request has created it. */
async function createNew(api: ApiContext, { stream: name, settings = {} }: AppendCommand, call: Call) {
  try {
    const { stream, created } = await openStreams(api).create(name, settings, call, { isForWriter: true });
    if (created) return stream;
  } catch (error) {
    if (!hasReason(error, "stream_exists")) throw error;
  }
  return await findStream(api, name, unknownStreamId, call);
}

/** The error for an append whose media type is not that of its stream. */
export async function otherMediaType(
  api: ApiContext,
  stream: ServedStream,
  mediaType: string,
  call: Call,
): Promise<TailraceError> {
  const { name, settings } = stream;
  // The name may belong to another stream by now.
  await call.race(openStreams(api).caughtUp(call, name));
  if (stream.deleted) return streamNotFound(name);
  const words = {
    what: `Cannot append ${mediaType.slice(0, 80)} to stream "${name}"`,
    why: `its content type is ${api.permissions.allows(call, "view", name) ? mediaTypeOf(settings.contentType) : "different"}`,
    todo: "Send the content type that the stream was created with",
  };
  return new TailraceError("invalid_field", words, { stream: name, field: "Content-Type", fate: "nothing_written" });
}

/** Why a stream without records would reject the append; undefined if it would accept it. */
function rejectionByNewStream(
  { stream, payload: given, options }: AppendCommand,
  settingsOfNew: () => StreamSettings,
  bounds: QuotaBounds,
  { limits: nodeLimits, agreedMicros }: ApiContext,
): TailraceError | undefined {
  try {
    const settings = { version: 1, ...settingsOfNew() };
    const machine = new StreamMachine(stream, { ...emptyState, settings }, nodeLimits);
    machine.restoreProducers([]);
    const { limits } = machine;
    const { payload, recordCount, dueMs } = checkedRecords(given, options, limits, settings);
    const endMicros = dueMs && bounds.lifetime(stream, settings)?.expiresAtMicros;
    const due = dueMs === 0 ? undefined : { latestMs: dueMs, endMicros, nowMicros: agreedMicros() };
    const proposal = new RecordsProposal(payload, recordCount, { options, number: 0, limits, due });
    // rule late-retry-creates-nothing: otherwise it would bring an expired stream back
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
