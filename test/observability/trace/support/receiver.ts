/**
 * A receiver of OTLP/HTTP that keeps the spans. It decodes the protobuf by field numbers of
 * opentelemetry/proto/trace/v1/trace.proto.
 * @module
 */
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { gunzipSync } from "node:zlib";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";

export interface ReceivedSpan {
  readonly traceId: string;
  readonly spanId: string;
  readonly parentId: string;
  readonly traceState: string;
  readonly name: string;
  readonly kind: string;
  readonly startNanos: bigint;
  readonly endNanos: bigint;
  readonly attributes: Readonly<Record<string, string | number>>;
  readonly resource: Readonly<Record<string, string | number>>;
  /** The id of the node that recorded it. */
  readonly node: string;
  /** Undefined unless its status is an error. */
  readonly error: string | undefined;
}

export interface Receiver {
  readonly url: string;
  readonly spans: ReceivedSpan[];
  readonly requests: { readonly path: string; readonly headers: http.IncomingHttpHeaders; readonly bytes: number }[];
  /** The HTTP status of its responses; a test may change it. */
  answer: number | "never";
  trace(traceId: string): ReceivedSpan[];
  close(): Promise<void>;
}

export async function startReceiver(): Promise<Receiver> {
  const server = http.createServer(async (request, response) => {
    const body = await buffer(request).catch(() => undefined);
    if (body === undefined) return;
    receiver.requests.push({ path: request.url ?? "", headers: request.headers, bytes: body.length });
    if (receiver.answer === "never") return;
    const isPacked = request.headers["content-encoding"] === "gzip";
    if (receiver.answer === 200) receiver.spans.push(...spansIn(isPacked ? gunzipSync(body) : body));
    response.writeHead(receiver.answer, { "content-type": "application/x-protobuf" }).end();
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const receiver: Receiver = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    spans: [],
    requests: [],
    answer: 200,
    trace: (traceId) => receiver.spans.filter((span) => span.traceId === traceId),
    async close() {
      server.close();
      server.closeAllConnections();
    },
  };
  return receiver;
}

const kinds = ["", "internal", "server", "client"];
const statusError = 2n;

function spansIn(request: Uint8Array): ReceivedSpan[] {
  return new Fields(request).messages(1).flatMap((group) => {
    const resource = attributesOf(group.messages(1)[0]?.messages(1) ?? []);
    const spans = group.messages(2).flatMap((scope) => scope.messages(2));
    return spans.map((span) => {
      const [status] = span.messages(15);
      return {
        traceId: span.text(1, "hex"),
        spanId: span.text(2, "hex"),
        traceState: span.text(3),
        parentId: span.text(4, "hex"),
        name: span.text(5),
        kind: kinds[Number(span.number(6))] ?? "other",
        startNanos: span.number(7) ?? 0n,
        endNanos: span.number(8) ?? 0n,
        attributes: attributesOf(span.messages(9)),
        resource,
        node: String(resource["service.instance.id"]),
        error: status?.number(3) === statusError ? status.text(2) : undefined,
      };
    });
  });
}

function attributesOf(pairs: readonly Fields[]): Record<string, string | number> {
  const entries = pairs.map((pair) => {
    const [value] = pair.messages(2);
    const integer = value?.number(3);
    return [pair.text(1), integer === undefined ? value?.text(1) : Number(integer)];
  });
  return Object.fromEntries(entries);
}

/** The fields of a message, by number. */
class Fields {
  readonly #values: [number, Uint8Array | bigint][] = [];

  constructor(bytes: Uint8Array) {
    for (const reader = new BinaryReader(bytes); reader.pos < reader.len;) {
      const [field, type] = reader.tag();
      if (type === WireType.LengthDelimited) this.#values.push([field, reader.bytes()]);
      else if (type === WireType.Varint) this.#values.push([field, BigInt(reader.uint64())]);
      else if (type === WireType.Bit64) this.#values.push([field, BigInt(reader.fixed64())]);
      else reader.skip(type);
    }
  }

  messages(field: number): Fields[] {
    return this.#bytes(field).map((bytes) => new Fields(bytes));
  }

  text(field: number, encoding: "utf8" | "hex" = "utf8"): string {
    return Buffer.from(this.#bytes(field)[0] ?? []).toString(encoding);
  }

  number(field: number): bigint | undefined {
    const value = this.#values.find(([number]) => number === field)?.[1];
    return typeof value === "bigint" ? value : undefined;
  }

  #bytes(field: number): Uint8Array[] {
    return this.#values.flatMap(([number, value]) => (number === field && typeof value !== "bigint" ? [value] : []));
  }
}
