/**
 * `tailrace/proto`: the generated messages, enums and services of the public API, for any Connect client.
 * @module
 */
export * from "./gen/tailrace/v1/access_pb.ts";
export * from "./gen/tailrace/v1/archive_pb.ts";
export * from "./gen/tailrace/v1/cluster_pb.ts";
export * from "./gen/tailrace/v1/consumer_pb.ts";
export * from "./gen/tailrace/v1/debug_pb.ts";
export * from "./gen/tailrace/v1/error_pb.ts";
export * from "./gen/tailrace/v1/log_pb.ts";
export * from "./gen/tailrace/v1/push_pb.ts";
export * from "./gen/tailrace/v1/record_pb.ts";
export * from "./gen/tailrace/v1/stream_pb.ts";
