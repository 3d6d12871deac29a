/**
 * The operations of grpc.health.v1.Health. They need no credential, so they report the status but never its reason.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { Waker } from "../../../base/waker.ts";
import { withDetail } from "../../../protocol/errors.ts";
import {
  Health,
  type HealthCheckResponse,
  HealthCheckResponseSchema,
  type HealthListResponse,
  HealthListResponseSchema,
  HealthCheckResponse_ServingStatus as Status,
} from "../../../wire/gen/health/v1/health_pb.ts";
import { Reason } from "../../../wire/gen/tailrace/v1/error_pb.ts";
import type { Call } from "../../service/call/call.ts";
import { type ApiContext, stopping } from "../../service/context.ts";
import type { RpcOperation } from "../../service/operation.ts";
import { operationsOf } from "../../service/operation.ts";
import { ReadinessWatch, readinessOf } from "../../service/readiness.ts";
import { apiServices } from "./public-services.ts";

/** The service name that mirrors `/healthz`. */
const liveness = "liveness";
/** The known service names. All but `liveness` mirror `/readyz`. The empty name means the whole node. */
const names = ["", "readiness", liveness, ...apiServices.map(({ typeName }) => typeName)];

/** How long a stopping node waits for a watching client to read its last status. */
const lastStatusMaxMs = 1_000;

export function healthOperations(context: ApiContext): readonly RpcOperation[] {
  const readiness = new ReadinessWatch(context);
  const needs = { of: "address" } as const;
  const operations = operationsOf(Health, {
    check: { needs, run: (api, { service }, call) => checkHealth(api, service, call) },
    list: { needs, run: listHealth },
    watch: { needs, run: (api, { service }, call) => watchHealth(api, readiness, service, call) },
  });
  return Object.values(operations);
}

function checkHealth(api: ApiContext, service: string, call: Call): HealthCheckResponse {
  const status = statusOf(service, readinessOf(api).ready);
  if (status !== Status.SERVICE_UNKNOWN) return create(HealthCheckResponseSchema, { status });
  throw withDetail(Code.NotFound, "Cannot check the health of the service: the node has no service with this name", {
    requestId: call.id,
    reason: Reason.INVALID_FIELD,
    field: "service",
    todo: `Leave the name out, or use one of ${names.slice(1).join(", ")}`,
  });
}

function listHealth(api: ApiContext): HealthListResponse {
  const { ready } = readinessOf(api);
  const statuses = Object.fromEntries(names.map((name) => [name, { status: statusOf(name, ready) }]));
  return create(HealthListResponseSchema, { statuses });
}

/** Yields the status, and each change of it. When the node stops, the call fails after the last change. */
async function* watchHealth(
  api: ApiContext,
  readiness: ReadinessWatch,
  service: string,
  call: Call,
): AsyncGenerator<HealthCheckResponse> {
  const waker = new Waker();
  let isReady = false;
  const stops = [
    call.onEnd(waker.wake),
    api.drain.onDrain(() => {
      call.channel.shortenStallLimit(lastStatusMaxMs);
      waker.wake();
    }),
    readiness.follow((ready) => {
      isReady = ready;
      waker.wake();
    }),
  ];
  try {
    let sent: Status | undefined;
    while (call.ended === undefined) {
      const { isDraining } = api.drain;
      const status = statusOf(service, isReady && !isDraining);
      if (status !== sent) yield create(HealthCheckResponseSchema, { status });
      sent = status;
      if (isDraining) throw stopping();
      await waker.sleep();
    }
    throw call.ended;
  } finally {
    for (const stop of stops) stop();
  }
}

function statusOf(service: string, isReady: boolean): Status {
  if (!names.includes(service)) return Status.SERVICE_UNKNOWN;
  return isReady || service === liveness ? Status.SERVING : Status.NOT_SERVING;
}
