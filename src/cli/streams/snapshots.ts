/**
 * `tailrace snapshots`: get and set.
 * @module
 */

import { isUtf8 } from "node:buffer";
import * as fs from "node:fs/promises";
import { isatty } from "node:tty";
import { present } from "../../base/assert.ts";
import { shellWord } from "../../base/shell-word.ts";
import { formatBytes, hex } from "../../base/units.ts";
import { toRequestError } from "../../client/common/errors.ts";
import { whenAdmitted } from "../../client/common/retry.ts";
import type { NodeClient } from "../../client/index.ts";
import { byId } from "../../client/transport/guards.ts";
import { diskFailure } from "../../host/system-errors.ts";
import type { Snapshot } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { noticeIfStale } from "../common/connection-notices.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { isOlderNode, isUnknownServer } from "../common/failure.ts";
import { cannotRead, readAtMost, standardInput } from "../common/input-file.ts";
import { isoOf } from "../common/iso-of.ts";
import { onOneLine } from "../common/one-line.ts";
import { jsonLine, printResult, standardOutput } from "../common/output.ts";
import { textOrBase64 } from "../read/json-printer.ts";
import { TerminalText } from "../read/terminal-text.ts";

/** No batch is larger. The node checks the stream's own limit. */
const inputMaxBytes = 8 << 20;

interface GetOptions extends ClientOptions {
  readonly output?: string;
  readonly consistency: "local" | "linearizable";
}

export async function getSnapshot(name: string, options: GetOptions): Promise<void> {
  const request = { name, linearizable: options.consistency === "linearizable" };
  const response = await call(options, (streams) => streams.getSnapshot(request));
  noticeIfStale(response);
  const { snapshot, contentType, value } = response;
  if (snapshot === undefined) {
    const message = `stream "${name}" has no snapshot. Save one with "tailrace snapshots set".`;
    throw new CommandError(message, exitCodes.notFound);
  }
  const id = toPosition(response.streamId, "stream_id");
  const facts = { name, id, ...jsonOfSnapshot(snapshot), contentType, digest: hex(response.digest) };
  const { output = "-" } = options;
  if (output === "-") {
    const printed = options.json ? jsonLine({ ...facts, ...textOrBase64("value", value) }) : printable(name, value);
    return await standardOutput().write(printed);
  }
  await fs.writeFile(output, value).catch((error: unknown) => {
    const hint = "Check the path, its permissions and free space";
    throw new CommandError(`${diskFailure("cannot write", output, error).message}. ${hint}.`);
  });
  const flags = { offset: snapshot.offset, "stream-id": id, digest: facts.digest, "content-type": contentType };
  const words = Object.entries(flags).flatMap(([flag, given]) => (given === "" ? [] : [`--${flag}`, String(given)]));
  const lines = [
    `wrote the snapshot of ${name} (id ${id}) to ${output}: ${snapshotText(snapshot)}`,
    `to store it again: tailrace snapshots set ${[name, output, ...words].map(shellWord).join(" ")}`,
  ];
  await printResult(options, facts, lines.map(onOneLine).join("\n"));
}

interface SetOptions extends ClientOptions {
  readonly file: string | undefined;
  readonly offset: number;
  readonly contentType?: string;
  readonly streamId?: number;
  readonly digest?: Uint8Array;
  readonly allowEmpty?: boolean;
}

export async function setSnapshot(name: string, options: SetOptions): Promise<void> {
  const request = {
    name,
    streamId: options.streamId === undefined ? undefined : BigInt(options.streamId),
    offset: BigInt(options.offset),
    previousDigest: options.digest,
    contentType: options.contentType ?? "",
    value: readValue(options),
  };
  const response = await call(options, (streams) =>
    request.streamId === undefined
      ? byId((streamId) => streams.setSnapshot(streamId ? { ...request, streamId } : { name, streamId }))
      : streams.setSnapshot(request),
  );
  const snapshot = present(response.snapshot, "the response has no snapshot");
  const id = toPosition(response.streamId, "stream_id");
  const previousOffset = toPosition(response.previousOffset, "previous_offset");
  const line = `set the snapshot of ${name} (id ${id}): ${snapshotText(snapshot)}`;
  await printResult(options, { name, id, ...jsonOfSnapshot(snapshot), previousOffset }, line);
}

export function snapshotText({ offset, sizeBytes, saved }: Snapshot): string {
  return `offset ${offset}, ${formatBytes(Number(sizeBytes))}${saved ? `, saved ${isoOf(saved)}` : ""}`;
}

export function jsonOfSnapshot({ offset, sizeBytes, saved, hash }: Snapshot): object {
  return {
    offset: toPosition(offset, "offset"),
    sizeBytes: toPosition(sizeBytes, "size_bytes"),
    saved: saved && isoOf(saved),
    hash: hex(hash),
  };
}

function call<T>({ server }: ClientOptions, send: (streams: NodeClient["streams"]) => Promise<T>): Promise<T> {
  return withCluster(server, ({ streams }) => whenAdmitted(() => send(streams))).catch((error: unknown) => {
    if (isOlderNode(toRequestError(error)))
      throw new CommandError("this node runs an older version without snapshots. Upgrade all nodes first.");
    if (!isUnknownServer(toRequestError(error))) throw error;
    const why = "the node is too old, or --server is not the API port of a node";
    throw new CommandError(`cannot use snapshots: ${why}. Upgrade all nodes, or correct the address.`);
  });
}

function printable(name: string, value: Uint8Array): Uint8Array | string {
  if (!process.stdout.isTTY) return value;
  if (!isUtf8(value) || value.includes(0)) {
    const message = `the snapshot of "${name}" is binary. Give --output FILE or --json, or redirect the output.`;
    throw new CommandError(message, exitCodes.usage);
  }
  const text = new TerminalText().of([value]);
  return text.endsWith("\n") ? text : `${text}\n`;
}

function readValue({ file, allowEmpty }: SetOptions): Uint8Array {
  if (file === undefined && isatty(standardInput))
    throw new CommandError("give a file, or pipe the value in. Add --help for usage.", exitCodes.usage);
  const input = file === undefined || file === "-" ? standardInput : file;
  const name = input === standardInput ? "standard input" : input;
  let value: Uint8Array;
  try {
    value = readAtMost(input, inputMaxBytes + 1);
  } catch (error) {
    throw cannotRead(name, error);
  }
  if (value.length > inputMaxBytes) {
    const hint = "Store a larger state elsewhere, and save its URL";
    throw new CommandError(`cannot save ${name}: a snapshot has at most the stream's batch_max_bytes. ${hint}.`);
  }
  // A failed command earlier in a pipeline must not erase the only copy of a state.
  if (value.length === 0 && !allowEmpty)
    throw new CommandError(`cannot save ${name}: it is empty. Add --allow-empty if that is the state.`);
  return value;
}
