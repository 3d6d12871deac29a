/**
 * A node's archive as the API sees it, and the checks that precede its first use and its adoption.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { errorMessageOf } from "../base/thrown.ts";
import { plainLocation } from "../model/archive-location.ts";
import { TailraceError } from "../model/errors.ts";
import type { Member } from "../model/member.ts";
import type { Requester } from "../stream/types.ts";
import {
  type AdoptArchiveResponse,
  type ArchiveNode,
  ArchiveNodeSchema,
  ArchiveService,
  ArchiveStanding,
  type CheckArchiveResponse,
  type ListStrandedObjectsResponse,
  type ReadStrandedObjectResponse,
} from "../wire/gen/tailrace/v1/archive_pb.ts";
import { callPeer, type Peers } from "./peers.ts";

/** This node's archive, and the way to those of the other nodes. */
export interface ClusterArchives {
  readonly clusterId: string;
  readonly self: string;
  /** Whether the cluster has passed the gate `archive`. */
  readonly isUsed: boolean;
  /** Undefined if this node has no archive. */
  readonly archive: ArchiveView | undefined;
  /** The other members, except those that are gone for good. */
  readonly others: readonly Member[];
  /** Undefined on a standalone node. */
  readonly peers: Pick<Peers, "call"> | undefined;
}

export interface ArchiveView {
  /** Reads the owner object again. Never rejects, and takes at most `archiveProbeMaxMs`. */
  status(): Promise<ArchiveNode>;
  /**
   * Makes the cluster the owner of an unused location. Resolves with false if that fails; `status` has the error.
   * @throws {TailraceError} `not_ready`: the store is slow, and the claim continues.
   */
  claim(): Promise<boolean>;
  /** @throws {TailraceError} */
  adopt(options: { readonly force: boolean }): Promise<AdoptArchiveResponse>;
  /** Verifies the next few objects of a stream that this node leads. @throws {TailraceError} */
  check(streamId: number, startIndex: number): Promise<CheckArchiveResponse>;
  /** @throws {TailraceError} */
  listStranded(pageToken: string): Promise<ListStrandedObjectsResponse>;
  /** @throws {TailraceError} */
  readStranded(key: string): Promise<ReadStrandedObjectResponse>;
  /** Lets the sweep delete the objects that are stranded now. @throws {TailraceError} */
  discardStranded(): Promise<void>;
}

/** How long a request about the owner object may take while a client waits. */
export const archiveProbeMaxMs = 3_000;
const peerStatusMaxMs = archiveProbeMaxMs + 1_000;
/** Maximum number of nodes listed in an error. */
const namesMax = 10;

/** Never rejects: the result says why the node didn't answer. */
export async function askArchiveStatus(
  peers: Pick<Peers, "call">,
  nodeId: string,
  requester: Requester,
): Promise<ArchiveNode> {
  const options = { requester, timeoutMs: peerStatusMaxMs, signal: new AbortController().signal };
  try {
    const { nodes } = await callPeer(peers, nodeId, ArchiveService.method.getArchiveStatus, {}, options);
    const own = nodes.find((node) => node.nodeId === nodeId);
    return own ?? create(ArchiveNodeSchema, { nodeId, failure: "another node has its address" });
  } catch (error) {
    return create(ArchiveNodeSchema, { nodeId, failure: errorMessageOf(error) });
  }
}

/** @throws {TailraceError} The node was started without `--archive`. */
export function requireArchive(archive: ArchiveView | undefined, nodeId: string, action: string): ArchiveView {
  if (archive !== undefined) return archive;
  throw rejected(action, `node "${nodeId}" has no archive`, startWithArchive);
}

/** The other nodes, as the first use of the archive sees them. */
export interface ArchivePeers {
  readonly ids: readonly string[];
  ask(nodeId: string): Promise<ArchiveNode>;
  /** Whether the answers of these nodes suffice: the cluster is finalized, and they include a majority of its voters. */
  areEnough(nodeIds: readonly string[]): boolean;
}

/**
 * Claims the archive, and resolves with the claim's id once every node that answers has found it at its own location. A
 * node that is down compares that id when it returns (`archive/live/ownership.ts`). Only the leader of the catalogue may
 * call it: if each node claimed a folder of its own, all would find a claim.
 *
 * Any client that may create a stream gets these errors, so they quote neither the location nor the store.
 * @param peers Undefined on a standalone node.
 * @throws {TailraceError} `cluster_refused`, naming the nodes.
 */
export async function prepareArchive(
  archive: ArchiveView,
  peers: ArchivePeers | undefined,
  action: string,
): Promise<string> {
  let silent: readonly ArchiveNode[] = [];
  const askAll = async () => {
    // A silent node would cost its timeout again.
    const others = peers?.ids.map((id) => silent.find(({ nodeId }) => nodeId === id) ?? peers.ask(id)) ?? [];
    const all = await Promise.all([archive.status(), ...others]);
    const answers = all.filter(({ failure }) => failure === "");
    silent = all.filter(({ failure }) => failure !== "");
    // A claim from before the cluster was finalized has no id that a returning node could compare.
    const needsAll = answers.some((node) => isOwned(node) && node.claimId === "");
    const areEnough = !needsAll && peers?.areEnough(answers.map(({ nodeId }) => nodeId));
    return checked(areEnough ? answers : all, obstacles, action);
  };
  const before = await askAll();
  if (!before.some(isOwned) && !(await archive.claim())) {
    const hint = `It must exist, be writable, and hold no other archive. ${seeStatus}`;
    throw rejected(action, `the archive's location can't be claimed by ${namesOf(before.slice(0, 1))}`, hint);
  }
  const after = await askAll();
  checkClaimIsShared(after, action);
  return after[0]?.claimId ?? "";
}

/** @throws {TailraceError} `cluster_refused`: some of the nodes don't find the cluster's claim at their location. */
export function checkClaimIsShared(nodes: readonly ArchiveNode[], action: string): void {
  const claimId = nodes.find(isOwned)?.claimId;
  const elsewhere = nodes.filter((node) => !isOwned(node) || node.claimId !== claimId);
  if (elsewhere.length === 0) return;
  const why = `all nodes must share one archive, but the cluster's claim to it is not visible to ${namesOf(elsewhere)}`;
  throw rejected(action, why, `Give all nodes the same bucket, or a folder that they all mount. ${seeStatus}`);
}

/**
 * Checks that all nodes share the location that the first one is about to adopt. Otherwise the cluster could come to own
 * two copies of its archive, and each leader would evict into its own.
 * @throws {TailraceError} `cluster_refused`, naming the nodes.
 */
export function checkAdoptable(own: ArchiveNode, others: readonly ArchiveNode[], action: string): void {
  checked(others, absences, action);
  const elsewhere = others.filter((node) => !isSameLocation(node, own) || (isOwned(node) && !isOwned(own)));
  if (elsewhere.length === 0) return;
  const why = `all nodes must share one archive, but ${namesOf([own])} has another location than ${namesOf(elsewhere)}`;
  throw rejected(action, why, `${startWithArchive}. ${seeStatus}`);
}

function isSameLocation(a: ArchiveNode, b: ArchiveNode): boolean {
  return plainLocation(a.location) === plainLocation(b.location);
}

function checked(nodes: readonly ArchiveNode[], rows: readonly Obstacle[], action: string): readonly ArchiveNode[] {
  for (const { applies, why, hint } of rows) {
    const unable = nodes.filter(applies);
    if (unable.length > 0) throw rejected(action, `${why} ${namesOf(unable)}`, hint);
  }
  return nodes;
}

const startWithArchive = "Start all nodes with the same --archive s3://BUCKET/PREFIX, or a shared folder";
const seeStatus = 'Run "tailrace archive status" for details';

interface Obstacle {
  readonly applies: (node: ArchiveNode) => boolean;
  /** Continues with the names of the nodes. */
  readonly why: string;
  readonly hint: string;
}

const absences: readonly Obstacle[] = [
  {
    applies: ({ failure }) => failure !== "",
    why: "all nodes must confirm that they share the archive, but there is no answer from",
    hint: "Start them. If a node is permanently gone, run tailrace cluster remove NODE",
  },
  { applies: ({ location }) => location === "", why: "there is no --archive on", hint: startWithArchive },
];

/** In the order in which they are checked. */
const obstacles: readonly Obstacle[] = [
  ...absences,
  {
    applies: ({ standing }) => standing === ArchiveStanding.UNSPECIFIED,
    why: "the archive's location can't be read by",
    hint: `Check its address and the credentials. If it is a folder, create and mount it. ${seeStatus}`,
  },
  {
    applies: ({ standing }) => standing === ArchiveStanding.FOREIGN || standing === ArchiveStanding.ADOPTABLE,
    why: "another cluster's archive is at the location of",
    hint: `Give --archive a location of this cluster's own. ${seeStatus}`,
  },
];

function isOwned({ standing }: ArchiveNode): boolean {
  return standing === ArchiveStanding.OWNED;
}

function namesOf(nodes: readonly ArchiveNode[]): string {
  const names = nodes.slice(0, namesMax).map(({ nodeId }) => nodeId);
  const more = nodes.length > namesMax ? ` and ${nodes.length - namesMax} more` : "";
  return `${nodes.length === 1 ? "node" : "nodes"} ${names.join(", ")}${more}`;
}

function rejected(what: string, why: string, todo: string): TailraceError {
  return new TailraceError("cluster_refused", { what, why, todo });
}
