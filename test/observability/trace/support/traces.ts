import { randomBytes } from "node:crypto";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { LogService } from "../../../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { ReceivedSpan } from "./receiver.ts";

/** The span of a caller, and the headers that name it. */
export function callerSpan(flags: "00" | "01" = "01") {
  const [traceId, spanId] = [randomBytes(16).toString("hex"), randomBytes(8).toString("hex")];
  return { traceId, spanId, headers: { traceparent: `00-${traceId}-${spanId}-${flags}` } };
}

/** The descendants of a span as indented lines, in the order of their names. Spans of another parent are left out. */
export function treeOf(
  spans: readonly ReceivedSpan[],
  parentId: string,
  show: (span: ReceivedSpan) => string = ({ name }) => name,
): string[] {
  return spans
    .filter((span) => span.parentId === parentId)
    .sort((a, b) => show(a).localeCompare(show(b)))
    .flatMap((span) => [show(span), ...treeOf(spans, span.spanId, show).map((line) => `  ${line}`)]);
}

export function grpcClient(baseUrl: string) {
  const sessionManager = new Http2SessionManager(baseUrl);
  const client = createClient(LogService, createGrpcTransport({ baseUrl, sessionManager }));
  return { client, close: () => sessionManager.abort() };
}

export function records(...values: string[]) {
  return values.map((value) => ({ value: new TextEncoder().encode(value) }));
}

export async function restAppend(url: string, stream: string, headers: Record<string, string> = {}, body = "x") {
  const request = { method: "POST", headers: { "content-type": "text/plain", ...headers }, body };
  const response = await fetch(`${url}/v1/streams/${stream}/records`, request);
  await response.arrayBuffer();
  return response;
}

export type LogLine = Readonly<Record<string, unknown>>;

/** Parses the complete lines of a process's output. @throws {SyntaxError} if a line is not JSON. */
export function logLines(output: string): LogLine[] {
  return output
    .split("\n")
    .slice(0, -1)
    .map((line) => JSON.parse(line));
}
