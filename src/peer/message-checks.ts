/**
 * Checks and errors that the decoders of peer messages share.
 * @module
 */
import { invalidField } from "../model/errors.ts";
import { isNodeId } from "../model/node-id.ts";
import type { NodeId, ReplicaId } from "../raft/types.ts";

const generationMax = 2 ** 32 - 1;

/**
 * Checks the format of a replica name. The format is strict, because the journal stores a vote as the replica's disk id
 * and generation, in a fixed number of bytes.
 * @throws {TailraceError} if the name is not `NODE/DISK/GENERATION`.
 */
export function checkReplica(replica: ReplicaId, field: string): void {
  const [node = "", disk = "", generation = "", ...rest] = replica.split("/");
  const isGeneration = /^(0|[1-9]\d{0,9})$/.test(generation) && Number(generation) <= generationMax;
  const isValid = isNodeId(node) && /^[0-9a-f]{32}$/.test(disk) && isGeneration;
  if (!isValid || rest.length > 0) throw invalidField(field, "it is not a replica name", "Send NODE/DISK/GENERATION");
}

/** The node that a valid replica id names. */
export function nodeOfReplica(replica: ReplicaId): NodeId {
  return replica.slice(0, replica.indexOf("/"));
}

export function missingField(field: string): Error {
  return invalidField(field, "it is missing", "Send a complete message");
}

export function unknownKind(): Error {
  return invalidField("kind", "this version of tailrace does not know the kind of message", "Upgrade this node");
}
