/**
 * Gives each caller without `append` its own producer ids. With another writer's id, it could fence that writer off, or
 * have its batches dropped as duplicates. The derived ids are stored, so the derivation must never change.
 * @module
 */
import { createHash } from "node:crypto";
import { holderOf } from "../../../model/holder.ts";
import { asThrowawayId, isThrowawayId } from "../../../model/throwaway-id.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import type { AppendCommand } from "./requests.ts";

/** Also names a user, whose producers have a share. Only the node that the client called replaces the id. */
export function withOwnProducer(api: ApiContext, stream: string, given: AppendCommand, call: Call): AppendCommand {
  const command = withUser(api, stream, given, call);
  const { producer } = command.options;
  if (producer === undefined || call.channel.isForwarded) return command;
  const subject = api.permissions.contributorOf(call, stream);
  if (subject === undefined) return command;
  const holder = JSON.stringify(holderOf(subject.creator ?? subject));
  const digest = createHash("sha256").update(producer.id).update(holder).digest();
  const id = new Uint8Array(digest.subarray(0, producer.id.length));
  const own = { ...producer, id: isThrowawayId(producer.id) ? asThrowawayId(id) : id };
  // The client's serialized request has the given id, so it can't be forwarded.
  return { ...command, message: undefined, options: { ...command.options, producer: own } };
}

function withUser(api: ApiContext, stream: string, command: AppendCommand, call: Call): AppendCommand {
  if (call.caller === undefined || !api.callers.isUser(call.caller.subject)) return command;
  const user = { name: call.clientName, isMember: api.permissions.contributorOf(call, stream) !== undefined };
  return { ...command, options: { ...command.options, user } };
}
