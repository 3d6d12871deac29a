/**
 * Creates a stream, and notices if an older node has ignored its settings.
 * @module
 */
import { Code } from "@connectrpc/connect";
import type { CreateStreamResponse } from "../wire/gen/tailrace/v1/stream_pb.ts";
import type { NewStreamSettings } from "./append.ts";
import type { NodeClient } from "./client.ts";
import { RequestError } from "./errors.ts";

/** @throws {RequestError} if the node doesn't know lifetimes or content types, which can't be set later. */
export async function createChecked(
  { streams }: Pick<NodeClient, "streams">,
  name: string,
  settings: NewStreamSettings | undefined,
): Promise<CreateStreamResponse> {
  const response = await streams.createStream({ name, settings });
  const needsLifecycle = settings?.idleTtlS || settings?.expiresAt || settings?.contentType;
  if (!needsLifecycle || response.stream?.settings?.idleTtlS !== undefined) return response;
  const advice = response.created ? "It has created the stream without them: delete it, and upgrade" : "Upgrade";
  const message = `Cannot give "${name}" a lifetime or content type: the node is too old. ${advice} all nodes`;
  throw new RequestError("refused", Code.FailedPrecondition, message);
}
