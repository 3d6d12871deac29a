/**
 * Gives a consumer group the settings that a worker asks for. Changes need the permission `configure`, so they are made
 * only if something differs.
 * @module
 */
import { Code } from "@connectrpc/connect";
import type { Group } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import type { NodeClient } from "../common/client.ts";
import { toRequestError } from "../common/errors.ts";
import { changeMaxMs, whenStarted } from "../common/retry.ts";
import { type ReadOptions, readParts } from "../read/reader.ts";

export interface GroupSettings {
  /** The group's dead-letter stream, which is created if it is missing. Default: the group's setting, initially none. */
  readonly deadLetters?: string | undefined;
  /** After this many deliveries, a record goes to the dead letters. Default: the group's setting, initially 10. */
  readonly deliveriesMax?: number | undefined;
}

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
  const { deliveriesMax } = settings;
  if ((settings.deadLetters ?? deliveriesMax ?? origin) === undefined) return;
  const options = { signal, timeoutMs: changeMaxMs };
  const set = (change: Parameters<typeof client.consumers.setGroup>[0]) =>
    whenStarted(() => client.consumers.setGroup({ ...change, ...name }, options), signal);
  const known = await findGroup(client, name, signal);
  // A worker that may not see the group's dead-letter stream can't compare it, and leaves it as it is.
  const deadLetters = known?.deadLetterStreamHidden ? undefined : settings.deadLetters;
  // The stream may exist with other settings, or be someone else's to create. SetGroup fails if it is missing.
  if (deadLetters) await whenStarted(() => createDeadLetters(client, deadLetters, signal), signal).catch(() => {});

  let startOffset: bigint | undefined;
  if (known === undefined && origin !== undefined) {
    const read = { ...origin, stream: name.stream, maxRecords: 1, linearizable: true, signal };
    const { value } = await whenStarted(() => readParts(client, read).next(), signal);
    startOffset = BigInt(value?.startOffset ?? 0);
  }
  const deadLetterStream = deadLetters === known?.deadLetterStream ? undefined : deadLetters;
  const max = deliveriesMax === known?.deliveriesMax ? undefined : deliveriesMax;
  if ((deadLetterStream ?? max ?? startOffset) === undefined) return;
  const { group, groupId } = await set({ deadLetterStream, deliveriesMax: max, startOffset });
  // An older node ignores `start_offset`.
  if (groupId === 0n && (group?.nextOffset ?? 0n) < (startOffset ?? 0n)) await set({ offset: startOffset });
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
