/**
 * Creates a stream, and notices if an older node has ignored its settings.
 * @module
 */
import { type CallOptions, Code } from "@connectrpc/connect";
import type { CreateStreamResponse, Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { NodeClient } from "../common/client.ts";
import { RequestError } from "../common/errors.ts";
import type { NewStreamSettings } from "./append.ts";

/** @throws {RequestError} if the node doesn't know lifetimes, content types, writer timeouts or local retention. */
export async function createChecked(
  { streams }: Pick<NodeClient, "streams">,
  name: string,
  settings: NewStreamSettings | undefined,
  options?: CallOptions,
): Promise<CreateStreamResponse> {
  const response = await streams.createStream({ name, settings }, options);
  // A caller without the permission `view` gets back only the settings that it gave.
  const names = ["idleTtlS", "expiresAt", "contentType"] as const;
  const isKnown = names.some((each) => response.stream?.settings?.[each] !== undefined);
  const ignoresLifecycle = !isKnown && names.some((each) => settings?.[each]);
  const ignoresTimeout = settings?.writerTimeoutS && !response.stream?.settings?.writerTimeoutS;
  if (!ignoresLifecycle && !ignoresTimeout && !ignoresLocalRetention(settings, response.stream)) return response;
  const what = ignoresLifecycle
    ? "a lifetime or content type"
    : ignoresTimeout
      ? "a writer timeout"
      : "a local retention";
  const advice = response.created ? "It has created the stream without them: delete it, and upgrade" : "Upgrade";
  const message = `Cannot give "${name}" ${what}: the node is too old. ${advice} all nodes`;
  throw new RequestError("refused", Code.FailedPrecondition, message);
}

/** Whether the node that described `stream` is too old for the local retention in `settings`. */
export function ignoresLocalRetention(settings: NewStreamSettings | undefined, stream: Stream | undefined): boolean {
  const names = ["localRetentionBytes", "localRetentionAgeS"] as const;
  return names.some((each) => settings?.[each] && stream?.settings?.[each] === undefined);
}
