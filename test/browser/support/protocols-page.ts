/**
 * The script of a page that calls a node with stock clients: those of Connect, and Google's for gRPC-Web.
 * @module
 */
import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { ConnectError, createClient } from "@connectrpc/connect";
import { findTrailerError } from "@connectrpc/connect/protocol-grpc";
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-web";
import { GrpcWebClientBase, MethodDescriptor } from "grpc-web";
import { ErrorDetailSchema } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";

const headers = { authorization: "Bearer token" };
const timeoutMs = 60_000;
const { read, append, tail } = LogService.method;

/** Reads a stream that doesn't exist with each client. Returns the code, reason and stream of each error. */
async function readMissing(baseUrl: string) {
  const request = { stream: "missing" };
  const transports = [
    createConnectTransport({ baseUrl }),
    createConnectTransport({ baseUrl, useHttpGet: true }),
    createConnectTransport({ baseUrl, useBinaryFormat: true }),
    createGrpcWebTransport({ baseUrl }),
  ];
  const calls = [
    ...transports.map((transport) => createClient(LogService, transport).read(request, { headers, timeoutMs })),
    ...["text", "binary"].map((format) => googleCall(baseUrl, read, request, format)),
  ];
  return await Promise.all(calls.map((call) => call.then(() => "no error", shown)));
}

/** Calls an RPC that doesn't exist, whose error comes in a trailers-only response. */
async function callUnknown(baseUrl: string) {
  const method = { ...read, name: "Unknown" };
  const transport = createGrpcWebTransport({ baseUrl });
  const calls = [transport.unary(method, undefined, timeoutMs, headers, {}), googleCall(baseUrl, method, {}, "text")];
  return await Promise.all(calls.map((call) => call.then(() => "no error", shown)));
}

/** Uses Google's client in its default (text) format. Appends each value once a tail has delivered the previous one. */
async function appendAndTail(baseUrl: string, stream: string, values: number[][]): Promise<number[][]> {
  const received: number[][] = [];
  const appendNext = () =>
    googleCall(
      baseUrl,
      append,
      { stream, records: [{ value: Uint8Array.from(values[received.length] ?? []) }] },
      "text",
    );
  await appendNext();
  const request = create(tail.input, { streams: [{ stream, start: { at: { case: "earliest", value: true } } }] });
  const url = `${baseUrl}/${LogService.typeName}/Tail`;
  const frames = new GrpcWebClientBase({}).serverStreaming(
    url,
    request,
    headers,
    descriptorOf(tail, "server_streaming"),
  );
  return await new Promise((resolve, reject) => {
    frames.on("error", reject).on("data", ({ frame }) => {
      if (frame.case !== "batch") return;
      received.push(...frame.value.records.map(({ value }) => [...value]));
      if (received.length < values.length) appendNext().catch(reject);
      else resolve(received);
    });
  });
}

interface Method<I extends DescMessage, O extends DescMessage> {
  readonly name: string;
  readonly input: I;
  readonly output: O;
}

async function googleCall<I extends DescMessage>(
  baseUrl: string,
  method: Method<I, DescMessage>,
  request: MessageInitShape<I>,
  format: string,
) {
  const url = `${baseUrl}/${LogService.typeName}/${method.name}`;
  const client = new GrpcWebClientBase({ format });
  await new Promise((resolve, reject) => {
    client.rpcCall(url, create(method.input, request), headers, descriptorOf(method, "unary"), (error, answer) => {
      if (!error) resolve(answer);
      else reject(findTrailerError(new Headers({ ...error.metadata, "grpc-status": String(error.code) })));
    });
  });
}

function descriptorOf<I extends DescMessage, O extends DescMessage>(
  { name, input, output }: Method<I, O>,
  kind: string,
) {
  // The client never calls the message constructors.
  const unused = Object as never;
  const serialize = (request: MessageShape<I>) => toBinary(input, request);
  const parse = (bytes: Uint8Array) => fromBinary(output, bytes);
  return new MethodDescriptor<MessageShape<I>, MessageShape<O>>(name, kind, unused, unused, serialize, parse);
}

function shown(cause: unknown) {
  const error = ConnectError.from(cause);
  const [detail] = error.findDetails(ErrorDetailSchema);
  return { code: error.code, reason: detail?.reason, stream: detail?.stream };
}

export const stock = { readMissing, callUnknown, appendAndTail };
Object.assign(globalThis, { stock });
