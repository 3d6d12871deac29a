import { create } from "@bufbuild/protobuf";
import { streamsPerChangeMax } from "../../../catalogue/change-kinds.ts";
import { invalidField } from "../../../model/errors.ts";
import { checkStreamPattern, PatternSet } from "../../../model/stream-pattern.ts";
import {
  type ResumeRetentionRequest,
  type ResumeRetentionResponse,
  ResumeRetentionResponseSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";

const namesMax = 100;

export async function resumeRetention(
  api: ApiContext,
  { streams: patterns, dryRun }: ResumeRetentionRequest,
  call: Call,
): Promise<ResumeRetentionResponse> {
  if (patterns.length === 0) throw invalidField("streams", "it is empty", 'For all streams, send "*" and "_*"');
  for (const pattern of patterns) checkStreamPattern(pattern, "streams");
  const streams = openStreams(api);
  await call.race(streams.caughtUp(call));
  // A misspelled name must not look like a stream that isn't paused.
  for (const name of patterns) if (!name.endsWith("*")) streams.get(name);
  const wanted = new PatternSet(patterns);
  const chosen: number[] = [];
  let names: string[] = [];
  const firstNames = () => names.sort().slice(0, namesMax);
  let visited = 0;
  for (const [id, name] of streams.paused) {
    if (wanted.covering(name).length > 0) {
      chosen.push(id);
      if (names.push(name) > 2 * namesMax) names = firstNames();
    }
    // After a restore, every stream is paused.
    if (++visited % streamsPerChangeMax === 0) await call.turn();
  }
  const remaining = visited - chosen.length;
  if (!dryRun) {
    for (let at = 0; at < chosen.length; at += streamsPerChangeMax) {
      const ids = chosen.slice(at, at + streamsPerChangeMax);
      await call.race(openCluster(api).propose({ kind: "retentionResumed", ids }, call));
    }
    await call.race(streams.caughtUp(call));
  }
  return create(ResumeRetentionResponseSchema, { count: chosen.length, streams: firstNames(), remaining });
}
