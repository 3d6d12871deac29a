/**
 * The services that clients can call. Services between nodes are not included.
 * @module
 */
import type { DescService } from "@bufbuild/protobuf";
import { ServerReflection } from "../../../wire/gen/grpc/reflection/v1/reflection_pb.ts";
import { ServerReflection as AlphaReflection } from "../../../wire/gen/grpc/reflection/v1alpha/reflection_pb.ts";
import { Health } from "../../../wire/gen/health/v1/health_pb.ts";
import { AccessService } from "../../../wire/gen/tailrace/v1/access_pb.ts";
import { ArchiveService } from "../../../wire/gen/tailrace/v1/archive_pb.ts";
import { ClusterService } from "../../../wire/gen/tailrace/v1/cluster_pb.ts";
import { ConsumerService } from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { DebugService } from "../../../wire/gen/tailrace/v1/debug_pb.ts";
import { LogService } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { PushService } from "../../../wire/gen/tailrace/v1/push_pb.ts";
import { StreamService } from "../../../wire/gen/tailrace/v1/stream_pb.ts";

/** The services of tailrace.v1. */
export const apiServices: readonly DescService[] = [
  LogService,
  StreamService,
  ConsumerService,
  PushService,
  ClusterService,
  AccessService,
  DebugService,
  ArchiveService,
];

/** The services that the gRPC project defines for tools. */
export const standardServices: readonly DescService[] = [Health, ServerReflection, AlphaReflection];
