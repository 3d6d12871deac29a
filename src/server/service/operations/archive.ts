/**
 * The operations of ArchiveService.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { present } from "../../../base/assert.ts";
import { TailraceError } from "../../../model/errors.ts";
import { mayBeUp } from "../../../model/member.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import {
  askArchiveStatus,
  type ClusterArchives,
  checkAdoptable,
  checkClaimIsShared,
  requireArchive,
} from "../../../routing/archive-view.ts";
import { describe } from "../../../routing/describe.ts";
import { itself } from "../../../routing/peers.ts";
import { forwarded, type ServedStream } from "../../../routing/served-stream.ts";
import type { Requester } from "../../../stream/types.ts";
import {
  type AdoptArchiveRequest,
  type AdoptArchiveResponse,
  type ArchivedStream,
  ArchivedStreamSchema,
  type ArchiveNode,
  ArchiveNodeSchema,
  ArchiveService,
  type CheckArchiveRequest,
  type CheckArchiveResponse,
  type GetArchiveStatusRequest,
  type GetArchiveStatusResponse,
  GetArchiveStatusResponseSchema,
  type ListArchivedStreamsRequest,
  type ListArchivedStreamsResponse,
  ListArchivedStreamsResponseSchema,
  type ListStrandedObjectsRequest,
  type ListStrandedObjectsResponse,
  ListStrandedObjectsResponseSchema,
  type ReadStrandedObjectRequest,
  type ReadStrandedObjectResponse,
} from "../../../wire/gen/tailrace/v1/archive_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";
import { operationsOf } from "../operation.ts";
import { requestedStreamId } from "./requests.ts";

/** The streams of a page are described concurrently. Each stream on another node takes a round trip. */
const pageStreamsMax = 64;

const administering = { of: "cluster", operation: "administer" } as const;

export const archiveService = operationsOf(ArchiveService, {
  getArchiveStatus: { needs: { of: "cluster", operation: "observe" }, run: getArchiveStatus },
  // These two cover all streams, whichever the caller may view. A check of all must not skip any.
  listArchivedStreams: { needs: administering, run: listArchivedStreams },
  checkArchive: { needs: administering, run: checkArchive },
  adoptArchive: { needs: administering, run: adoptArchive },
  listStrandedObjects: { needs: administering, run: listStrandedObjects },
  readStrandedObject: { needs: administering, run: readStrandedObject },
});

async function getArchiveStatus(
  api: ApiContext,
  _: GetArchiveStatusRequest,
  call: Call,
): Promise<GetArchiveStatusResponse> {
  const archives = openCluster(api).archives();
  const { archive, clusterId, self, isUsed } = archives;
  const own = archive?.status() ?? create(ArchiveNodeSchema, { nodeId: self });
  const asked = call.routing === "forwarded" ? [] : askOthers(archives, call);
  const nodes = await call.race(Promise.all([own, ...asked]));
  nodes.sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
  return create(GetArchiveStatusResponseSchema, { clusterId, inUse: isUsed, nodes });
}

function askOthers({ others, peers }: ClusterArchives, requester: Requester): Promise<ArchiveNode>[] {
  return others.map(async (member) =>
    mayBeUp(member)
      ? await askArchiveStatus(present(peers, "a node that knows others has peers"), member.id, requester)
      : create(ArchiveNodeSchema, { nodeId: member.id, failure: "the node is down" }),
  );
}

async function listArchivedStreams(
  api: ApiContext,
  { pageToken }: ListArchivedStreamsRequest,
  call: Call,
): Promise<ListArchivedStreamsResponse> {
  await call.race(openStreams(api).listable(call));
  const page = openStreams(api).list({ prefix: "", after: pageToken, limit: pageStreamsMax }, itself);
  const streams = await call.race(Promise.all(page.streams.map(ifArchived)));
  return create(ListArchivedStreamsResponseSchema, { streams: streams.flat(), nextPageToken: page.next ?? "" });
}

async function ifArchived(stream: ServedStream): Promise<ArchivedStream[]> {
  const listed = (bytes: bigint) => [
    create(ArchivedStreamSchema, { name: stream.name, id: fromPosition(stream.id), bytes }),
  ];
  try {
    const { archive, settings, logStart } = await describe(stream);
    if (archive !== undefined) return listed(archive.bytes);
    const mayHaveLostList = logStart > 0n && (settings?.localRetentionBytes || settings?.localRetentionAgeS);
    return mayHaveLostList ? listed(0n) : [];
  } catch (error) {
    if (!(error instanceof TailraceError)) throw error;
    // Its check will tell why.
    return listed(0n);
  }
}

async function checkArchive(api: ApiContext, request: CheckArchiveRequest, call: Call): Promise<CheckArchiveResponse> {
  checkStreamName(request.name, "name");
  const startIndex = toPosition(request.startIndex, "start_index");
  const { archive, self } = openCluster(api).archives();
  const stream = await call.race(openStreams(api).find(request.name, requestedStreamId(request), call));
  const action = `Cannot check the archive of stream "${request.name}"`;
  return await call.race(
    stream.atLeader({
      verb: "check the archive of stream",
      here: async ({ id }) => await requireArchive(archive, self, action).check(id, startIndex),
      there: forwarded(ArchiveService.method.checkArchive, request),
      repeats: true,
      isRead: true,
    }),
  );
}

async function adoptArchive(
  api: ApiContext,
  { force, acceptLoss }: AdoptArchiveRequest,
  call: Call,
): Promise<AdoptArchiveResponse> {
  const [archives, action] = [openCluster(api).archives(), "Cannot adopt the archive"];
  call.target = `archive${force ? ", by force" : ""}${acceptLoss ? ", accepting loss" : ""}`;
  const adopting = requireArchive(archives.archive, archives.self, action);
  await call.race(openStreams(api).caughtUp(call));
  const [own, ...others] = await call.race(Promise.all([adopting.status(), ...askOthers(archives, itself)]));
  checkAdoptable(own, others, action);
  call.authorize();
  const adopted = await call.race(adopting.adopt({ force }));
  // The same path may be another volume on another node.
  checkClaimIsShared(await call.race(Promise.all(askOthers(archives, itself))), "The adoption is incomplete");
  if (acceptLoss) await call.race(adopting.discardStranded());
  return adopted;
}

async function listStrandedObjects(
  api: ApiContext,
  { pageToken }: ListStrandedObjectsRequest,
  call: Call,
): Promise<ListStrandedObjectsResponse> {
  await call.race(openStreams(api).caughtUp(call));
  const { archive, self, isUsed } = openCluster(api).archives();
  if (!isUsed && archive === undefined) return create(ListStrandedObjectsResponseSchema);
  return await call.race(requireArchive(archive, self, "Cannot list the stranded objects").listStranded(pageToken));
}

async function readStrandedObject(
  api: ApiContext,
  { key }: ReadStrandedObjectRequest,
  call: Call,
): Promise<ReadStrandedObjectResponse> {
  const { archive, self } = openCluster(api).archives();
  const response = await call.race(requireArchive(archive, self, "Cannot read a stranded object").readStranded(key));
  call.authorize();
  return response;
}
