/**
 * Live answers on NATS JetStream. An answer is a subject of one replicated stream, and its reader is an ordered consumer.
 * Questions and finished answers are also published to their chat's subject. Nothing is authorized, closed or deleted.
 * @module
 */
import { jetstream } from "@nats-io/jetstream";
import { connect } from "@nats-io/transport-node";
import type { ChatTransport, UIMessage, UIMessageChunk } from "ai";
import { ticks } from "../../src/client/append/ticks.ts";

export const chatsStream = { name: "chats", subjects: ["answers.*", "chats.*"] };
/** The client's default of 5 s would fail answers that are only late. */
const timeout = 30_000;
/** A new consumer's first pull is sometimes lost, and the default heartbeat notices that only after 30 s. */
const pulling = { expires: 4_000, idle_heartbeat: 1_000 };

type Model = (body: Readonly<Record<string, unknown>>) => ReadableStream<UIMessageChunk>;

/** Responds when the answer is stored. An answer has one message in flight, and joins its tokens by the ticks of tailrace's client. */
export async function natsRoute(servers: string[], model: Model): Promise<(request: Request) => Promise<Response>> {
  const client = jetstream(await connect({ servers }), { timeout });
  return async (request) => {
    const body = Object(await request.json());
    await client.publish(`chats.${body.chatId}`, JSON.stringify(body.question));
    const unsent: UIMessageChunk[] = [];
    let text = "";
    let sending: Promise<void> | undefined;
    const send = async () => {
      while (unsent.length > 0) {
        await (unsent[0]?.type === "text-delta" ? ticks.next(unsent) : new Promise(setImmediate));
        const sentAtMs = performance.now();
        await client.publish(`answers.${body.answerId}`, JSON.stringify(unsent.splice(0)));
        ticks.noteRoundTrip(performance.now() - sentAtMs);
      }
      sending = undefined;
    };
    const write = (chunk: UIMessageChunk) => {
      const last = unsent.at(-1);
      if (chunk.type === "text-delta") text += chunk.delta;
      if (chunk.type === "text-delta" && last?.type === "text-delta") last.delta += chunk.delta;
      else unsent.push(chunk);
      // The page reports an answer that has failed as late.
      sending ??= send().catch((error) => console.error(`backend: ${error}`));
    };
    await model(body).pipeTo(new WritableStream({ write }));
    await sending;
    await client.publish(`chats.${body.chatId}`, JSON.stringify({ role: "assistant", text }));
    return new Response();
  };
}

/** A page with its own connection. */
export async function natsTransport(
  servers: string[],
  api: string,
): Promise<ChatTransport<UIMessage> & AsyncDisposable> {
  const connection = await connect({ servers });
  const { consumers } = jetstream(connection, { timeout });
  async function* answer(body: object): AsyncGenerator<UIMessageChunk> {
    const answerId = crypto.randomUUID();
    const posting = fetch(api, { method: "POST", body: JSON.stringify({ ...body, answerId }) });
    // A failed answer is reported as a late one.
    posting.then((response) => response.arrayBuffer()).catch(() => {});
    const consumer = await consumers.get(chatsStream.name, { filter_subjects: `answers.${answerId}` });
    for await (const message of await consumer.consume(pulling)) {
      const chunks = message.json<UIMessageChunk[]>();
      yield* chunks;
      if (chunks.at(-1)?.type === "finish") break;
    }
    void consumer.delete().catch(() => {});
  }
  return {
    async sendMessages({ chatId, messages, body }) {
      const chunks = answer({ ...body, chatId, question: messages.at(-1) });
      return new ReadableStream({
        async pull(controller) {
          const next = await chunks.next();
          if (next.done) controller.close();
          else controller.enqueue(next.value);
        },
      });
    },
    reconnectToStream: async () => null,
    [Symbol.asyncDispose]: () => connection.close(),
  };
}
