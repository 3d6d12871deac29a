/**
 * Serves the unary RPCs of replication without the library's handlers. Each new stream and each linearizable read at a
 * follower causes such calls, and the library's overhead is several times their own cost.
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
import { Code, ConnectError } from "@connectrpc/connect";
import type { Logger } from "pino";
import type { Exchange } from "../http/exchange.ts";
import { sendError } from "../protocol/framing.ts";
import { PlainBody } from "../protocol/message-body.ts";
import { pathOf, type UnaryMethod } from "../routing/peers.ts";
import { asPeerError, type PeerCall } from "./peer-call.ts";
import { messageMaxBytes } from "./peer-client.ts";

export type ServePeer = (exchange: Exchange, call: PeerCall) => void;

const headers = { "content-type": "application/proto" };

/** Returns the path of an RPC, and the function that serves it. */
export function unaryRoute<I extends DescMessage, O extends DescMessage>(
  method: UnaryMethod<I, O>,
  logger: Logger,
  answer: (request: MessageShape<I>, call: PeerCall) => MessageInitShape<O> | Promise<MessageInitShape<O>>,
): [string, ServePeer] {
  const serve = async (exchange: Exchange, call: PeerCall) => {
    try {
      const request = fromBinary(method.input, await bodyOf(exchange));
      call.isRead = true;
      const response = create(method.output, await answer(request, call));
      void exchange.send(200, headers, [toBinary(method.output, response)]);
    } catch (error) {
      if (!call.isRead && !exchange.isClosed) call.onProtocolError(`the message of ${method.name} is malformed`);
      if (call.isRead && !(error instanceof ConnectError))
        logger.error({ err: error }, `A peer's ${method.name} failed`);
      const known = call.isRead ? error : asPeerError(error);
      const other = call.isRead
        ? new ConnectError("internal error", Code.Internal)
        : ConnectError.from(error, Code.InvalidArgument);
      sendError(exchange, "connect", known instanceof ConnectError ? known : other);
    } finally {
      exchange.handlerEnded();
    }
  };
  return [pathOf(method), (exchange, call) => void serve(exchange, call)];
}

function bodyOf(exchange: Exchange): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    if (exchange.contentType !== headers["content-type"]) throw new Error("the content type must be application/proto");
    const body = new PlainBody(messageMaxBytes, exchange.header("content-length"));
    exchange.read({
      data(chunk) {
        try {
          body.add(chunk);
        } catch (error) {
          reject(error);
        }
      },
      end: () => resolve(body.finish()),
      gone: () => reject(new ConnectError("the peer has disconnected", Code.Canceled)),
    });
  });
}
