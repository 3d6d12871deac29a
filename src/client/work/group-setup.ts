/**
 * Gives a consumer group or a subscription the settings that a worker asks for. Changes need the permission `configure`,
 * so they are made only if something differs.
 * @module
 */
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import type { CloseReason } from "../../model/close-reason.ts";
import type { Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { ErrorDetailSchema, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { PushEvents, PushOrder, type Subscription } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { timestampOf } from "../common/arguments.ts";
import type { NodeClient } from "../common/client.ts";
import { inContext, marksOf, RequestError, toRequestError } from "../common/errors.ts";
import { backoffMs, changeMaxMs, defaultTriesMax, pause, whenStarted } from "../common/retry.ts";
import { type ReadOptions, readParts } from "../read/reader.ts";

export interface GroupSettings {
  /** The group's dead-letter stream, which is created if it is missing. Default: the group's setting, initially none. */
  readonly deadLetters?: string | undefined;
  /** After this many deliveries, a record goes to the dead letters. Default: the group's setting, initially 10. */
  readonly deliveriesMax?: number | undefined;
}

export interface SubscriptionSettings {
  /**
   * With "stream", a record waits for all earlier records of its stream. With "key", it waits only for those with its
   * key. A subscription's order can't be changed.
   */
  readonly order: "stream" | "key";
  /** Where the subscription starts if it doesn't exist yet. Default: "earliest". */
  readonly from?: "earliest" | "latest" | Date | undefined;
  /** The dead-letter stream, which is created if it is missing. Default: the subscription's setting, initially none. */
  readonly deadLetters?: string | undefined;
  /** After this many deliveries, a record goes to the dead letters. Default: the subscription's setting, initially 30. */
  readonly deliveriesMax?: number | undefined;
  /**
   * A handler for the close of each stream, which follows its records. All workers of a subscription must have one, or
   * none of them.
   */
  readonly onClose?: ((stream: string, reason: CloseReason) => unknown) | undefined;
}

/** For a subscription, its pattern and its name. */
export interface GroupName {
  readonly stream: string;
  readonly group: string;
}

/** @param origin Where a new group starts. Undefined means the first record. @throws {RequestError} */
export async function setUpGroup(
  client: NodeClient,
  name: GroupName,
  settings: GroupSettings,
  origin: Omit<ReadOptions, "stream"> | undefined,
  signal: AbortSignal,
): Promise<void> {
  if ((settings.deadLetters ?? settings.deliveriesMax ?? origin) === undefined) return;
  const options = { signal, timeoutMs: changeMaxMs };
  const set = (change: Parameters<typeof client.consumers.setGroup>[0]) =>
    whenStarted(() => client.consumers.setGroup({ ...change, ...name }, options), signal);
  const known = await findGroup(client, name, signal);
  const changes = await changesFor(client, known, settings, signal);

  let startOffset: bigint | undefined;
  if (known === undefined && origin !== undefined) {
    const read = { ...origin, stream: name.stream, maxRecords: 1, linearizable: true, signal };
    const { value } = await whenStarted(() => readParts(client, read).next(), signal);
    startOffset = BigInt(value?.startOffset ?? 0);
  }
  if (changes === undefined && startOffset === undefined) return;
  const { group, groupId } = await set({ ...changes, startOffset });
  // An older node ignores `start_offset`.
  if (groupId === 0n && (group?.nextOffset ?? 0n) < (startOffset ?? 0n)) await set({ offset: startOffset });
}

/** @throws {RequestError} */
export async function setUpSubscription(
  client: NodeClient,
  name: GroupName,
  settings: SubscriptionSettings,
  signal: AbortSignal,
): Promise<void> {
  const { from = "earliest", onClose } = settings;
  const start = from === "latest" ? undefined : timestampOf(from === "earliest" ? new Date(0) : from, "from");
  const fixed = {
    pull: true,
    streams: name.stream,
    order: settings.order === "stream" ? PushOrder.STREAM : PushOrder.KEY,
    events: (onClose ? PushEvents.BOTH : PushEvents.RECORDS) as PushEvents,
  };
  if (settings.deadLetters?.startsWith(name.stream.slice(0, -1))) {
    const why = `the pattern covers the dead-letter stream "${settings.deadLetters}"`;
    throw invalidWork(name.stream, why, "Choose a name outside the pattern", "dead_letter_stream");
  }
  for (let failedTries = 0; ;) {
    try {
      const known = await findSubscription(client, name, signal);
      if (onClose && known?.events === PushEvents.CLOSES) fixed.events = known.events;
      const field = (Object.keys(fixed) as (keyof typeof fixed)[]).find((key) => known && known[key] !== fixed[key]);
      if (field) {
        const why = `subscription "${name.group}" differs in "${field === "events" ? "onClose" : field}"`;
        throw invalidWork(name.stream, why, "Use its settings, or another name", field);
      }
      const changes = await changesFor(client, known, settings, signal);
      if (known && !changes) return;
      const request = { ...fixed, ...changes, name: name.group, from: start };
      const set = () => client.push.setSubscription(request, { signal, timeoutMs: changeMaxMs });
      await whenStarted(set, signal).catch((error: unknown) => {
        const failure = toRequestError(error, signal);
        const needs = `A worker needs "read" on all of "${name.stream}", and "configure" to set its subscription`;
        throw failure.reason === "DENIED" ? inContext(needs, failure) : failure;
      });
      return;
    } catch (error) {
      const failure = toRequestError(error, signal);
      const { code, reason, detail } = failure;
      // An older node asks for a push key or a URL.
      if (code === Code.Unimplemented || reason === "CLUSTER_REFUSED" || detail?.field === "url") {
        const message = `Cannot work on "${name.stream}": not all nodes support workers on a pattern`;
        const todo = "Upgrade all nodes, and check that they run";
        throw workerError(Code.FailedPrecondition, message, { reason: Reason.CLUSTER_REFUSED, todo }, failure);
      }
      // SetSubscription is sent only once, so its outcome has to be looked up.
      if (!marksOf(failure).isFinal || !failure.isPassing || ++failedTries >= defaultTriesMax) throw failure;
      await pause(backoffMs(failedTries), signal);
    }
  }
}

/** The settings that differ, or undefined if none does. Creates a new dead-letter stream. */
async function changesFor(
  client: NodeClient,
  known: Group | Subscription | undefined,
  settings: GroupSettings,
  signal: AbortSignal,
) {
  // A worker that may not see the dead-letter stream can't compare it, and leaves it as it is.
  const deadLetters = known?.deadLetterStreamHidden ? undefined : settings.deadLetters;
  // The stream may exist with other settings, or be someone else's to create. The change fails if it is missing.
  if (deadLetters) await whenStarted(() => createDeadLetters(client, deadLetters, signal), signal).catch(() => {});
  const deadLetterStream = deadLetters === known?.deadLetterStream ? undefined : deadLetters;
  const deliveriesMax = settings.deliveriesMax === known?.deliveriesMax ? undefined : settings.deliveriesMax;
  return (deadLetterStream ?? deliveriesMax) === undefined ? undefined : { deadLetterStream, deliveriesMax };
}

/** A default writer timeout would close the stream before its first letter. */
async function createDeadLetters({ streams }: NodeClient, name: string, signal: AbortSignal): Promise<void> {
  const options = { signal, timeoutMs: changeMaxMs };
  await streams.createStream({ name, settings: { writerTimeoutS: 0n } }, options).catch((error: unknown) => {
    if (toRequestError(error).code !== Code.PermissionDenied) throw error;
    // Some creators may use only the defaults.
    return streams.createStream({ name }, options);
  });
}

/** @throws {RequestError} */
export async function findGroup(client: NodeClient, name: GroupName, signal: AbortSignal): Promise<Group | undefined> {
  const get = () => client.consumers.getGroup(name, { signal, timeoutMs: changeMaxMs });
  return (await whenStarted(get, signal)).group;
}

/** @throws {RequestError} */
export async function findSubscription(
  client: NodeClient,
  { stream, group: name }: GroupName,
  signal: AbortSignal,
): Promise<Subscription | undefined> {
  const get = () => client.push.getSubscription({ name }, { signal, timeoutMs: changeMaxMs });
  try {
    return (await whenStarted(get, signal)).subscription;
  } catch (error) {
    const failure = toRequestError(error);
    if (failure.reason === "SUBSCRIPTION_NOT_FOUND") return undefined;
    throw failure.reason === "DENIED" ? inContext(`A worker needs "read" on all of "${stream}"`, failure) : failure;
  }
}

export function invalidWork(stream: string, why: string, todo: string, field = "stream"): RequestError {
  const detail = { reason: Reason.INVALID_FIELD, field, todo };
  return workerError(Code.InvalidArgument, `Cannot work on "${stream}": ${why}`, detail);
}

/** An error that the worker finds by itself, in the form of a node's rejection. */
export function workerError(
  code: Code,
  message: string,
  detail: MessageInitShape<typeof ErrorDetailSchema>,
  cause?: unknown,
): RequestError {
  return new RequestError("refused", code, message, create(ErrorDetailSchema, detail), cause);
}
