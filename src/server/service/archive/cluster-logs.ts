/**
 * Answers the questions of the archive's survey, by GetStream and ReadLog if another node must be asked.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import type { ClusterLogs } from "../../../archive/live/cluster-logs.ts";
import { present } from "../../../base/assert.ts";
import { readHeaderInFrame } from "../../../log/format/batch-reader.ts";
import { TailraceError } from "../../../model/errors.ts";
import { describe, describeAtLeader } from "../../../routing/describe.ts";
import { itself } from "../../../routing/peers.ts";
import { forwarded, type ServedStream } from "../../../routing/served-stream.ts";
import type { LocalStream } from "../../../stream/local-stream.ts";
import type { ArchivedPart, Stream } from "../../../stream/types.ts";
import { decodeList } from "../../../wire/archive-list.ts";
import {
  ReadLogRequestSchema,
  type ReadLogResponse,
  type Stream as StreamMessage,
  StreamService,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import type { NodeState } from "../context.ts";

export function clusterLogs(status: { readonly state: NodeState }): ClusterLogs {
  const streams = () => {
    if (status.state.kind === "serving") return status.state.streams;
    throw new TailraceError("not_ready", {
      what: "Cannot read the streams",
      why: "the node is not serving",
      todo: "Try again in a moment",
    });
  };
  const served = ({ name, id }: LocalStream) => streams().get(name, id, itself);
  return {
    isServing: () => status.state.kind === "serving",
    caughtUp: async () => await streams().caughtUp(itself),
    partOf: async (stream) => partIn(await describe(served(stream))),
    async historyOf(stream) {
      const list = await readLog(
        served(stream),
        {},
        {
          here: async (led) => (await led.extent()).archive,
          there: ({ archiveList }) => (archiveList.length === 0 ? undefined : decodeList(archiveList)),
        },
      );
      return { list, part: partIn(await describeAtLeader(served(stream))) };
    },
    digestAt: (stream, index) =>
      readLog(
        served(stream),
        { startIndex: fromPosition(index), endIndex: fromPosition(index + 1) },
        {
          here: async (led) => (await led.readLog({ startIndex: index, endIndex: index + 1, maxBytes: 1 }))[0]?.digest,
          there: ({ batches }) =>
            batches.length === 0
              ? undefined
              : present(readHeaderInFrame(batches, stream.id), "ReadLog returns whole batches").digest,
        },
      ),
  };
}

async function readLog<T>(
  stream: ServedStream,
  range: { readonly startIndex?: bigint; readonly endIndex?: bigint },
  { here, there }: { here(stream: Stream): Promise<T>; there(response: ReadLogResponse): T },
): Promise<T> {
  const request = forwarded(
    StreamService.method.readLog,
    create(ReadLogRequestSchema, { name: stream.name, ...range }),
  );
  const { value } = await stream.atLeader({
    verb: "read the log of stream",
    async here(led) {
      await led.confirm();
      return { value: await here(led) };
    },
    there: { ...request, answer: (response) => ({ value: there(request.answer(response)) }) },
    repeats: true,
    isRead: true,
  });
  return value;
}

function partIn({ archive }: StreamMessage): ArchivedPart | undefined {
  return (
    archive && {
      bytes: toPosition(archive.bytes, "bytes"),
      endOffset: toPosition(archive.endOffset, "end_offset"),
      localStart: toPosition(archive.localStart, "local_start"),
      startIndex: toPosition(archive.startIndex, "start_index"),
      totalBytes: toPosition(archive.totalBytes, "total_bytes"),
    }
  );
}
