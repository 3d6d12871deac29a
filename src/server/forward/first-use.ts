/**
 * The first use of a feature, on a standalone node and in a cluster: the checks, then the record in the catalogue.
 * @module
 */
import type { LocalStreams } from "../../stream/local-streams.ts";
import { archiveFeature, type GatedFeature } from "../../wire/features.ts";
import type { ArchiveNode } from "../../wire/gen/tailrace/v1/archive_pb.ts";
import { type ArchiveView, prepareArchive, requireArchive } from "./archive-view.ts";

export interface GatedNode {
  readonly id: string;
  readonly streams: Pick<LocalStreams, "features" | "useFeature">;
  /** Undefined if the node has no archive. */
  readonly archive?: ArchiveView | undefined;
}

/** The steps of a first use that involve other nodes. */
export interface OtherNodeSteps {
  /** Rejects unless they all support the feature. */
  confirm(): Promise<void>;
  askArchives(): readonly Promise<ArchiveNode>[];
  /** Runs `record` if this node leads the catalogue. Otherwise the leader passes the gate itself. */
  onLeader(record: () => Promise<void>): Promise<void>;
}

const standalone: OtherNodeSteps = { confirm: async () => {}, askArchives: () => [], onLeader: (record) => record() };

/** Implements `UseFeature`. */
export async function passGate(
  { id, streams, archive }: GatedNode,
  feature: GatedFeature,
  action: string,
  others = standalone,
): Promise<void> {
  const required = feature === archiveFeature ? requireArchive(archive, id, action) : undefined;
  if (streams.features.includes(feature)) return;
  await others.confirm();
  await others.onLeader(async () => {
    // This needs all nodes at any level: one that is down may have claimed another location in an earlier attempt.
    if (required) await prepareArchive(required, () => others.askArchives(), action);
    await streams.useFeature(feature);
  });
}
