/**
 * The operation of server reflection. It needs no permission, because tools use it before any other call.
 * @module
 */

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import {
  ServerReflection,
  type ServerReflectionRequest,
  type ServerReflectionResponse,
  ServerReflectionResponseSchema,
} from "../../../wire/gen/grpc/reflection/v1/reflection_pb.ts";
import { ServerReflection as AlphaReflection } from "../../../wire/gen/grpc/reflection/v1alpha/reflection_pb.ts";
import type { Call } from "../../service/call/call.ts";
import { type ApiContext, stopping } from "../../service/context.ts";
import type { RpcOperation } from "../../service/operation.ts";
import { operation } from "../../service/operation.ts";
import { apiServices, standardServices } from "./public-services.ts";
import type { SchemaFile } from "./schema-files.ts";

type Schema = typeof import("./schema-files.ts");
type MessageResponse = NonNullable<MessageInitShape<typeof ServerReflectionResponseSchema>["messageResponse"]>;

/** How long a stopping node waits for a client that doesn't read its responses. */
const lastResponsesMaxMs = 1_000;

/** The two versions differ only in the name of their package. */
export const reflectionOperations: readonly RpcOperation[] = [ServerReflection, AlphaReflection].map((parent) =>
  operation({ ...ServerReflection.method.serverReflectionInfo, parent }, { needs: { of: "admission" }, run: reflect }),
);

/** Answers requests in order. A failed request gets an error response, and the call continues. */
async function* reflect(
  api: ApiContext,
  requests: AsyncIterable<ServerReflectionRequest>,
  call: Call,
): AsyncGenerator<ServerReflectionResponse> {
  // End this call when the node stops, because tools keep it open for as long as they run.
  const stop = api.drain.onDrain(() => {
    call.channel.shortenStallLimit(lastResponsesMaxMs);
    call.end(stopping());
  });
  try {
    const schema = await import("./schema-files.ts");
    const sent = new Set<SchemaFile>();
    for await (const request of requests) {
      if (call.ended !== undefined) throw call.ended;
      call.authorize();
      api.clients.requesting(call);
      yield create(ServerReflectionResponseSchema, {
        validHost: request.host,
        originalRequest: request,
        messageResponse: responseTo(schema, request, sent),
      });
    }
  } finally {
    stop();
  }
}

function responseTo(
  schema: Schema,
  { messageRequest: asked }: ServerReflectionRequest,
  sent: Set<SchemaFile>,
): MessageResponse {
  switch (asked.case) {
    case "listServices": {
      const service = [...apiServices, ...standardServices].map(({ typeName }) => ({ name: typeName }));
      return { case: "listServicesResponse", value: { service } };
    }
    case "fileByFilename": {
      const file = schema.filesByName.get(asked.value);
      return file === undefined ? notFound("file", asked.value) : withImports(file, sent);
    }
    case "fileContainingSymbol": {
      const file = schema.filesBySymbol.get(asked.value);
      return file === undefined ? notFound("symbol", asked.value) : withImports(file, sent);
    }
    // None of the files declares an extension.
    case "fileContainingExtension":
      return notFound("extension of", asked.value.containingType);
    case "allExtensionNumbersOfType":
      if (!schema.filesBySymbol.has(asked.value)) return notFound("type", asked.value);
      return { case: "allExtensionNumbersResponse", value: { baseTypeName: asked.value } };
    case undefined:
      return failure(Code.InvalidArgument, "The request is empty: set a field such as list_services");
  }
}

/** A file, followed by those of its transitive imports that this call has not sent yet. */
function withImports(file: SchemaFile, sent: Set<SchemaFile>): MessageResponse {
  const files = new Set([file]);
  // The loop also visits the files that it adds.
  for (const one of files) {
    sent.add(one);
    for (const imported of one.imports) if (!sent.has(imported)) files.add(imported);
  }
  const fileDescriptorProto = [...files].map(({ descriptor }) => descriptor);
  return { case: "fileDescriptorResponse", value: { fileDescriptorProto } };
}

function notFound(kind: string, name: string): MessageResponse {
  return failure(Code.NotFound, `The API has no ${kind} ${JSON.stringify(name)}`);
}

function failure(errorCode: Code, errorMessage: string): MessageResponse {
  return { case: "errorResponse", value: { errorCode, errorMessage } };
}
