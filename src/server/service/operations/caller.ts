/**
 * The operation of AccessService that tells callers what they may do.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { anonymousCaller } from "../../../access/caller.ts";
import { isClusterOperation } from "../../../access/operations.ts";
import { anonymous } from "../../../access/subject.ts";
import {
  ClusterContact,
  type GetCallerRequest,
  type GetCallerResponse,
  GetCallerResponseSchema,
} from "../../../wire/gen/tailrace/v1/access_pb.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import { policyUnknown } from "../auth/caller-errors.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";

const contacts = {
  good: ClusterContact.GOOD,
  cut_off: ClusterContact.CUT_OFF,
  peer_silent: ClusterContact.PEER_SILENT,
};

export async function getCaller(
  api: ApiContext,
  { probedUrl, knownUrls }: GetCallerRequest,
  call: Call,
): Promise<GetCallerResponse> {
  const response = describeCaller(api, call);
  if (response.permissions.length === 0) return response;
  const state = api.state();
  if (state.kind === "serving") response.nearUrls = state.streams.near?.among(knownUrls) ?? [];
  const checking = probedUrl === "" ? undefined : openStreams(api).contact?.(probedUrl);
  if (checking) response.clusterContact = contacts[await call.race(checking)];
  return response;
}

function describeCaller({ callers, permissions }: ApiContext, call: Call): GetCallerResponse {
  if (permissions.knowledge === "none") throw policyUnknown(permissions.isOnCopy);
  call.authorize();
  const { isOpen } = callers;
  // A request without a credential was not authenticated, so its call has no caller, like a call on an open node.
  const caller = call.caller ?? anonymousCaller;
  const rights = permissions.rightsOf({ caller: isOpen ? undefined : caller });
  const { subject, expiresAtMicros, statedExpiryMicros = expiresAtMicros } = caller;
  const hasCredential = subject.name !== anonymous.name;
  const mayDelegate = hasCredential && subject.creator === undefined && rights.size > 0;
  const isCurrent = permissions.knowledge === "current";
  const contributesElsewhere = rights.get("contribute")?.join() !== rights.get("append")?.join();
  const listed = [...rights].filter(([operation]) => operation !== "contribute" || contributesElsewhere);
  return create(GetCallerResponseSchema, {
    subject: subject.name,
    roles: [...subject.roles],
    expires: hasCredential ? fromMicros(statedExpiryMicros) : undefined,
    permissions: listed.map(([operation, patterns]) => ({
      operation,
      streams: isClusterOperation(operation) ? [] : [...patterns],
    })),
    unrestricted: isOpen,
    permissionsIncomplete: !isCurrent,
    mayCreateTokens: mayDelegate && isCurrent,
    acceptsCertificates: callers.acceptsCertificates,
    acceptsTokens: !isOpen,
  });
}
