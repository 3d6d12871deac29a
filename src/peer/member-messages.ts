/**
 * Converts handshake, bootstrap and join messages to and from their wire format.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import { readHostPort } from "../base/host-port.ts";
import type { BootstrapMessage } from "../membership/bootstrap.ts";
import type { Callback, Handshake, HandshakeResponse, JoinResponse } from "../membership/types.ts";
import { bootstrapVotersMax } from "../model/cluster-options.ts";
import { invalidField, TailraceError } from "../model/errors.ts";
import { isNodeId } from "../model/node-id.ts";
import { supportedLevels } from "../wire/features.ts";
import type {
  Greeting,
  GreetingSchema,
  GreetRequest,
  GreetRequestSchema,
  GreetResponse,
  GreetResponseSchema,
  JoinResponseSchema,
  ProposeRequest,
  ProposeRequestSchema,
  JoinResponse as WireJoinResponse,
} from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { epochsMessage, readEpochs } from "./epochs.ts";
import { checkReplica, missingField, unknownKind } from "./message-checks.ts";

/** Version of the peer protocol. */
const peerProtocol = 1;

/** Longer text fields are rejected. */
const textMaxBytes = 255;
/** Longer reasons are truncated. */
const whyMaxLength = 1000;

export function handshakeMessage(handshake: Handshake): MessageInitShape<typeof GreetingSchema> {
  const { node, disk, apiUrl, nowMicros, knownPeers, levels = [], epochs, ...sameNames } = handshake;
  return {
    ...sameNames,
    protocol: peerProtocol,
    levels: [...levels],
    epochs: epochsMessage(epochs),
    nodeId: node,
    diskId: disk,
    apiAddress: apiUrl,
    clockMicros: fromPosition(nowMicros),
    acquaintances: knownPeers.map((one) => ({ nodeId: one.node, peerAddress: one.peerAddress })),
  };
}

/** @throws {TailraceError} if the handshake is invalid or has another protocol version. */
export function readHandshake(greeting: Greeting | undefined): Handshake {
  if (!greeting) throw missingField("greeting");
  if (greeting.protocol !== peerProtocol) throw otherProtocol(greeting);
  const { nodeId: node, diskId: disk, instance, version, clusterId, peerAddress, apiAddress, region } = greeting;
  for (const text of [disk, instance, version, clusterId, apiAddress, region]) {
    if (!isShort(text)) throw invalidField("greeting", "one of its fields is too long", "Shorten it");
  }
  if (!isNodeId(node))
    throw invalidField("greeting.node_id", "it is not a valid node id", "Use 1 to 63 characters from [a-zA-Z0-9._-]");
  if (!readHostPort(peerAddress))
    throw invalidField("greeting.peer_address", "it is not HOST:PORT", "Send an address and a port");
  const levels = supportedLevels.filter((level) => greeting.levels.includes(level));
  return {
    ...(levels.length > 0 && { levels }),
    ...(greeting.epochs && { epochs: readEpochs(greeting.epochs) }),
    node,
    disk,
    instance,
    version,
    clusterId,
    peerAddress,
    apiUrl: apiAddress,
    region,
    role: greeting.role === "observer" ? "observer" : "voter",
    nowMicros: toPosition(greeting.clockMicros, "greeting.clock_micros"),
    bootstrapExpect: greeting.bootstrapExpect,
    knownPeers: greeting.acquaintances
      .filter((one) => isNodeId(one.nodeId) && readHostPort(one.peerAddress) !== undefined)
      .map((one) => ({ node: one.nodeId, peerAddress: one.peerAddress })),
  };
}

export function handshakeRequest(
  handshake: Handshake,
  callback?: Callback,
): MessageInitShape<typeof GreetRequestSchema> {
  const message = { greeting: handshakeMessage(handshake), isCallback: callback !== undefined };
  const claim = callback?.claim;
  return claim ? { ...message, claim: { diskId: claim.disk, instance: claim.instance } } : message;
}

/**
 * Returns undefined unless the request is a callback: a handshake that only checks which process listens at an address.
 * @throws {TailraceError} if the request is invalid.
 */
export function readCallback({ isCallback, claim }: GreetRequest): Callback | undefined {
  if (!isCallback) return undefined;
  if (!claim) return { claim: undefined };
  const { diskId: disk, instance } = claim;
  if (!isShort(disk) || !isShort(instance) || instance === "") {
    throw invalidField("claim", "the disk id or the instance is missing or too long", "Send both");
  }
  return { claim: { disk, instance } };
}

export function handshakeResponse({
  handshake,
  rejection,
  ...sameNames
}: HandshakeResponse): MessageInitShape<typeof GreetResponseSchema> {
  return { ...sameNames, greeting: handshakeMessage(handshake), refused: rejection };
}

/** @throws {TailraceError} As `readHandshake`. */
export function readHandshakeResponse({
  greeting,
  unreachable,
  refused,
  original,
  isLost,
}: GreetResponse): HandshakeResponse {
  return {
    handshake: readHandshake(greeting),
    unreachable: unreachable.slice(0, whyMaxLength),
    rejection: refused.slice(0, whyMaxLength),
    original: readHostPort(original) && isShort(original) ? original : "",
    isLost,
  };
}

export function proposeMessage(
  message: BootstrapMessage,
  peerAddress: string,
): MessageInitShape<typeof ProposeRequestSchema> {
  const { from } = message;
  switch (message.kind) {
    case "propose": {
      const { clusterId, replicas, level = "" } = message.proposal;
      return { from, peerAddress, kind: { case: "propose", value: { clusterId, replicas: [...replicas], level } } };
    }
    case "accepted":
      return { from, peerAddress, kind: { case: "accepted", value: message.clusterId } };
    case "refused": {
      const { clusterId, why } = message;
      return { from, peerAddress, kind: { case: "refused", value: { clusterId, why } } };
    }
  }
}

/** @throws {TailraceError} if the message is invalid. */
export function readPropose({ from, kind }: ProposeRequest): BootstrapMessage {
  checkReplica(from, "from");
  switch (kind.case) {
    case "propose": {
      const { clusterId, replicas } = kind.value;
      checkClusterId(clusterId);
      for (const replica of replicas) checkReplica(replica, "propose.replicas");
      if (replicas.length === 0 || replicas.length > bootstrapVotersMax || new Set(replicas).size < replicas.length) {
        throw invalidField(
          "propose.replicas",
          `there must be 1 to ${bootstrapVotersMax} distinct replicas`,
          "Send a valid list",
        );
      }
      const level = supportedLevels.find((known) => known === kind.value.level);
      return { kind: "propose", from, proposal: { clusterId, replicas, ...(level && { level }) } };
    }
    case "accepted":
      checkClusterId(kind.value);
      return { kind: "accepted", from, clusterId: kind.value };
    case "refused":
      checkClusterId(kind.value.clusterId);
      return { kind: "refused", from, clusterId: kind.value.clusterId, why: kind.value.why.slice(0, textMaxBytes) };
    case undefined:
      throw unknownKind();
  }
}

export function joinResponse({
  firstBatch,
  voters,
  epochs,
}: JoinResponse): MessageInitShape<typeof JoinResponseSchema> {
  return {
    checkpoint: firstBatch.checkpoint,
    startOffset: fromPosition(firstBatch.startOffset),
    appendTimeMicros: fromPosition(firstBatch.appendTimeMicros),
    voters: [...voters],
    epochs: epochsMessage(epochs),
  };
}

/** @throws {TailraceError} if the message is invalid. */
export function readJoinResponse({
  checkpoint,
  startOffset,
  appendTimeMicros,
  voters,
  epochs,
}: WireJoinResponse): JoinResponse {
  // The voter of a formerly standalone or restored node has no node id in the logs of other nodes.
  for (const voter of voters) checkReplica(voter.startsWith("/") ? `unnamed${voter}` : voter, "voters");
  return {
    firstBatch: {
      checkpoint,
      startOffset: toPosition(startOffset, "start_offset"),
      appendTimeMicros: toPosition(appendTimeMicros, "append_time_micros"),
    },
    voters,
    ...(epochs && { epochs: readEpochs(epochs) }),
  };
}

function isShort(text: string): boolean {
  return text.length <= textMaxBytes;
}

function checkClusterId(clusterId: string): void {
  if (!/^[0-9a-f]{32}$/.test(clusterId))
    throw invalidField("cluster_id", "it is not 32 hexadecimal digits", "Send a valid cluster id");
}

function otherProtocol({ protocol, version, nodeId }: Greeting): TailraceError {
  const what = `The node ${JSON.stringify(nodeId.slice(0, 63))} of version ${JSON.stringify(version.slice(0, 63))} can't connect to this node`;
  const why = `it uses version ${protocol} of the peer protocol, but this node uses version ${peerProtocol}`;
  return new TailraceError("not_built", { what, why, todo: "Run the same version on both nodes" });
}
