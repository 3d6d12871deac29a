/**
 * Clients of health and reflection in each protocol.
 * @module
 */
import type { SecureContextOptions } from "node:tls";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { createClient, type Transport } from "@connectrpc/connect";
import * as node from "@connectrpc/connect-node";
import {
  ServerReflection,
  type ServerReflectionRequestSchema,
  type ServerReflectionResponse,
} from "../../../src/wire/gen/grpc/reflection/v1/reflection_pb.ts";
import { Health, HealthCheckResponse_ServingStatus } from "../../../src/wire/gen/health/v1/health_pb.ts";
import { Http2Session } from "../../support/http2-session.ts";
import { explain } from "./secured-node.ts";

/** The services that reflection lists, sorted. */
export const publicServices = [
  "grpc.health.v1.Health",
  "grpc.reflection.v1.ServerReflection",
  "grpc.reflection.v1alpha.ServerReflection",
  ...["Access", "Archive", "Cluster", "Consumer", "Debug", "Log", "Push", "Stream"].map(
    (name) => `tailrace.v1.${name}Service`,
  ),
];

export const protocols = [
  { name: "gRPC", create: node.createGrpcTransport, httpVersion: "2", useBinaryFormat: true },
  ...(["1.1", "2"] as const).flatMap((httpVersion) => [
    {
      name: `gRPC-Web over HTTP/${httpVersion}`,
      create: node.createGrpcWebTransport,
      httpVersion,
      useBinaryFormat: true,
    },
    {
      name: `Connect over HTTP/${httpVersion}`,
      create: node.createConnectTransport,
      httpVersion,
      useBinaryFormat: true,
    },
    { name: `JSON over HTTP/${httpVersion}`, create: node.createConnectTransport, httpVersion, useBinaryFormat: false },
  ]),
] as const;

export type Question = NonNullable<MessageInitShape<typeof ServerReflectionRequestSchema>["messageRequest"]>;
export const listServices: Question = { case: "listServices", value: "" };

export interface StandardClientOptions {
  /** gRPC by default. */
  readonly protocol?: (typeof protocols)[number] | undefined;
  readonly tls?: SecureContextOptions;
  readonly headers?: Readonly<Record<string, string>>;
}

export class StandardClient {
  readonly transport: Transport;
  readonly #session: Http2Session;
  readonly #abort = new AbortController();
  readonly #options: { readonly headers: Record<string, string>; readonly signal: AbortSignal };

  constructor(baseUrl: string, { protocol = protocols[0], tls = {}, headers = {} }: StandardClientOptions = {}) {
    const { create, httpVersion, useBinaryFormat } = protocol;
    this.#session = new Http2Session(baseUrl, undefined, tls);
    this.#options = { headers, signal: this.#abort.signal };
    const version =
      httpVersion === "2" ? { httpVersion, sessionManager: this.#session } : { httpVersion, nodeOptions: tls };
    this.transport = (create as typeof node.createConnectTransport)({ baseUrl, useBinaryFormat, ...version });
  }

  /** The status, or the code of the error. */
  check(service = ""): Promise<string> {
    const answer = createClient(Health, this.transport).check({ service }, this.#options);
    return answer.then(
      ({ status }) => statusName(status),
      (error) => explain(error).code,
    );
  }

  /** The status of each name. */
  async list(): Promise<Record<string, string>> {
    const { statuses } = await createClient(Health, this.transport).list({}, this.#options);
    return Object.fromEntries(Object.entries(statuses).map(([name, { status }]) => [name, statusName(status)]));
  }

  /** The statuses so far. When the call has ended, the last entry is its status code. */
  watch(service = ""): string[] {
    const answers = createClient(Health, this.transport).watch({ service }, this.#options);
    return collected(answers, ({ status }) => statusName(status));
  }

  /** Sends all requests in one call. */
  async reflect(questions: readonly Question[], service = ServerReflection.typeName as string) {
    const method = {
      ...ServerReflection.method.serverReflectionInfo,
      parent: { ...ServerReflection, typeName: service },
    };
    const { signal, headers } = this.#options;
    const { message } = await this.transport.stream(method, signal, undefined, headers, requestsOf(questions));
    const answers: ServerReflectionResponse[] = [];
    for await (const answer of message) answers.push(answer);
    return answers;
  }

  /** The services that reflection lists, sorted. */
  async services(service?: string): Promise<string[]> {
    const [answer] = await this.reflect([listServices], service);
    const listed = answer?.messageResponse;
    return listed?.case === "listServicesResponse" ? listed.value.service.map(({ name }) => name).sort() : [];
  }

  /** Lists the services, and leaves the call open. Returns the kinds of responses so far, then the code of the call. */
  keepReflecting(): string[] {
    async function* requests() {
      yield* requestsOf([listServices]);
      await new Promise(() => {});
    }
    const answers = createClient(ServerReflection, this.transport).serverReflectionInfo(requests(), this.#options);
    return collected(answers, ({ messageResponse }) => String(messageResponse.case));
  }

  close(): void {
    this.#abort.abort();
    this.#session.close();
  }
}

async function* requestsOf(questions: readonly Question[]) {
  for (const messageRequest of questions) yield { host: "example", messageRequest };
}

function statusName(status: HealthCheckResponse_ServingStatus): string {
  return Object.entries(HealthCheckResponse_ServingStatus).find(([, value]) => value === status)?.[0] ?? String(status);
}

function collected<T>(answers: AsyncIterable<T>, show: (answer: T) => string): string[] {
  const seen: string[] = [];
  const read = async () => {
    for await (const answer of answers) seen.push(show(answer));
    seen.push("ok");
  };
  read().catch((error) => seen.push(explain(error).code));
  return seen;
}
