/**
 * A server for the conformance suite of the Connect project. It serves the suite's own service with the code that
 * serves tailrace's RPCs: the port, its exchanges, and the adapter for connect's handlers.
 *
 * The suite starts one process for each protocol and version of HTTP. It writes a request to the process's standard
 * input, and reads the server's address from its standard output. Both messages have a length prefix.
 * @module
 */

import { createRegistry, fromBinary, toBinary } from "@bufbuild/protobuf";
import { ConnectError, createConnectRouter } from "@connectrpc/connect";
import type { UniversalHandler } from "@connectrpc/connect/protocol";
import pino from "pino";
import { systemClock } from "../../src/host/clock.ts";
import type { Exchange } from "../../src/http/exchange.ts";
import { Port } from "../../src/http/port.ts";
import { defaultLimits } from "../../src/model/limits.ts";
import { BodyMemory } from "../../src/protocol/body-memory.ts";
import { compressions } from "../../src/protocol/compression.ts";
import { type ErrorMapper, errorMapper } from "../../src/protocol/errors.ts";
import { requestKindOf } from "../../src/protocol/protocols.ts";
import { defaultApiSettings } from "../../src/server/api/settings.ts";
import { Gzip } from "../../src/server/front/gzip.ts";
import { serveByConnect } from "../../src/server/front/rpc/adapter.ts";
import { Call } from "../../src/server/service/call/call.ts";
import { ResponseMemory } from "../../src/server/service/response-memory.ts";
import {
  ServerCompatRequestSchema,
  ServerCompatResponseSchema,
} from "./gen/connectrpc/conformance/v1/server_compat_pb.ts";
import {
  ConformanceService,
  file_connectrpc_conformance_v1_service,
} from "./gen/connectrpc/conformance/v1/service_pb.ts";
import { conformanceService } from "./service.ts";

const lengthBytes = 4;

const { messageReceiveLimit } = fromBinary(ServerCompatRequestSchema, await readMessage());
const requestMaxBytes = messageReceiveLimit === 0 ? defaultLimits.requestMaxBytes : messageReceiveLimit;
const api = {
  clock: systemClock,
  limits: { ...defaultLimits, requestMaxBytes },
  bodyTimeoutMs: defaultApiSettings.bodyTimeoutMs,
  bodyMemory: new BodyMemory(defaultApiSettings.requestBodiesMaxBytes, systemClock),
  gzip: new Gzip({
    responseMemory: new ResponseMemory(defaultLimits.answersMaxBytes, systemClock),
    allocated: undefined,
  }),
  mapError: mapError(),
};
const handlers = createHandlers();
const port = new Port({
  settings: defaultApiSettings,
  clock: systemClock,
  answerStallMaxMs: defaultLimits.answerStallMaxMs,
  listener: (exchange) => void serve(exchange),
  onRejected: () => {},
});
const address = await port.listen("127.0.0.1", 0);
const answer = toBinary(ServerCompatResponseSchema, {
  $typeName: "connectrpc.conformance.v1.ServerCompatResponse",
  host: address.host,
  port: address.port,
  pemCert: new Uint8Array(0),
});
const length = Buffer.alloc(lengthBytes);
length.writeUInt32BE(answer.length);
process.stdout.write(Buffer.concat([length, answer]));

async function readMessage(): Promise<Uint8Array> {
  let read = Buffer.alloc(0);
  for await (const chunk of process.stdin) {
    read = Buffer.concat([read, chunk]);
    if (read.length < lengthBytes) continue;
    const end = lengthBytes + read.readUInt32BE(0);
    if (read.length >= end) return read.subarray(lengthBytes, end);
  }
  throw new Error("The standard input ended before the whole request was there");
}

/** The suite doesn't know tailrace's error details, and its service returns errors without them. */
function mapError(): ErrorMapper {
  const map = errorMapper(pino(pino.destination(2)), requestMaxBytes);
  return (error, context) => {
    if (error instanceof ConnectError) return error;
    const { rawMessage, code } = map(error, context);
    return new ConnectError(rawMessage, code);
  };
}

function createHandlers(): ReadonlyMap<string, UniversalHandler> {
  const router = createConnectRouter({
    acceptCompression: [...compressions],
    readMaxBytes: requestMaxBytes,
    // Responses repeat the requests as `Any` messages.
    jsonOptions: { registry: createRegistry(file_connectrpc_conformance_v1_service) },
  });
  router.service(ConformanceService, conformanceService);
  return new Map(router.handlers.map((handler) => [handler.requestPath, withHeaders(handler)]));
}

/**
 * The response headers are complete only once the first message is ready. The adapter sends them earlier, since no
 * tailrace stream has custom headers.
 */
function withHeaders(handler: UniversalHandler): UniversalHandler {
  const handle: UniversalHandler = Object.assign(async (request: Parameters<UniversalHandler>[0]) => {
    const response = await handler(request);
    const { body } = response;
    if (body === undefined) return response;
    const chunks = body[Symbol.asyncIterator]();
    const first = await chunks.next();
    return { ...response, body: startingWith(first, chunks) };
  }, handler);
  return handle;
}

async function* startingWith(first: IteratorResult<Uint8Array>, rest: AsyncIterator<Uint8Array>) {
  for (let next = first; next.done !== true; next = await rest.next()) yield next.value;
}

async function serve(exchange: Exchange): Promise<void> {
  const [path = ""] = exchange.url.split("?", 2);
  const handler = handlers.get(path);
  if (handler === undefined) {
    await exchange.respond(new Response(null, { status: 404 }));
  } else {
    const call = new Call("0", path, exchange);
    exchange.whenClosed((isComplete) => (isComplete ? call.finish() : call.end("canceled")));
    await serveByConnect(api, call, requestKindOf(exchange), { handler, prepare: async (message) => message });
    call.body?.close();
  }
  exchange.handlerEnded();
}
